package diskspace

import "os"

// SharedDiskVariable is the environment variable that labs and tests set to "true". Their disk is mostly used by other files, so shares of its
// size mean nothing: a laptop with 149 of 1,000 GB free would have disk pressure.
const SharedDiskVariable = "SHOAL_SHARED_DISK"

// sharedBasis is the smallest disk that docs/requirements.md names.
const sharedBasis = 10 << 30

// Basis returns the size in bytes to which all percentages of a disk refer. That is the disk's size, but at most 10 GiB under
// [SharedDiskVariable], which makes the marks absolute amounts.
func Basis(size int64) int64 {
	if os.Getenv(SharedDiskVariable) == "true" {
		return min(size, sharedBasis)
	}
	return size
}
