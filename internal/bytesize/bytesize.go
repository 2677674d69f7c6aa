// Package bytesize formats sizes for messages and tables. Package units parses them; the small binaries cannot afford its dependencies.
package bytesize

import (
	"math"
	"strconv"
)

var units = []string{"bytes", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}

// Format returns a size in binary units with at most one decimal, such as "12 bytes", "64 MiB" or "1.5 GiB". A negative size counts as zero.
func Format(bytes int64) string {
	if bytes == 1 {
		return "1 byte"
	}
	value := float64(max(bytes, 0))
	unit := 0
	for rounded(value) >= 1024 {
		value /= 1024
		unit++
	}
	return strconv.FormatFloat(rounded(value), 'f', -1, 64) + " " + units[unit]
}

func rounded(value float64) float64 { return math.Round(value*10) / 10 }
