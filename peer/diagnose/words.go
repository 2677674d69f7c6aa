package diagnose

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/bytesize"
)

// count is a number with its noun: "1 pod", "3 pods".
func count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// verb chooses between the forms for one and for several.
func verb(n int, one, several string) string {
	if n == 1 {
		return one
	}
	return several
}

// join lists words as a sentence does.
func join(words []string) string {
	if len(words) < 2 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:len(words)-1], ", ") + " and " + words[len(words)-1]
}

// span is a rounded duration.
func span(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return short(max(d, 0).Seconds()) + " s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 2*time.Hour:
		return count(int(d.Minutes()), "minute")
	case d < 48*time.Hour:
		return count(int(d.Hours()), "hour")
	}
	return count(int(d.Hours()/24), "day")
}

func short(v float64) string { return strconv.FormatFloat(math.Round(v*10)/10, 'f', -1, 64) }

// amount is a quantity with the name of its resource.
func amount(name corev1.ResourceName, q resource.Quantity) string {
	switch name {
	case corev1.ResourceMemory:
		return bytesize.Format(q.Value()) + " of memory"
	case corev1.ResourceCPU:
		return strconv.FormatFloat(float64(q.MilliValue())/1000, 'f', -1, 64) + " CPU"
	}
	return q.String() + " " + string(name)
}

// capitalized upper-cases the first letter of a message, unless the message begins with a name such as a hostname.
func capitalized(text string) string {
	if first, _, _ := strings.Cut(text, " "); first == "" || strings.Trim(first, "abcdefghijklmnopqrstuvwxyz") != "" {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// clause turns one of this package's sentences into the end of another.
func clause(text string) string { return strings.ToLower(text[:1]) + strings.TrimSuffix(text[1:], ".") }

// sentence ends a message with exactly one full stop.
func sentence(text string) string {
	if text = strings.TrimRight(strings.TrimSpace(text), "."); text == "" {
		return ""
	}
	return text + "."
}

// sentences joins the non-empty texts into one line.
func sentences(all ...string) string {
	return strings.Join(strings.Fields(strings.Join(all, " ")), " ")
}
