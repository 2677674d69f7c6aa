package composepod

import "strings"

// InheritedAnnotation is on a workload of a stage. It lists, one a line, what the stage shares with its project although its file does not name it.
// For 0.7: only its client writes that, and a stage keeps it until its next deployment.
const InheritedAnnotation = "compose.shoal.io/inherited"

// Inherited returns the lines of [InheritedAnnotation].
func Inherited(annotations map[string]string) []string {
	return strings.FieldsFunc(annotations[InheritedAnnotation], func(r rune) bool { return r == '\n' })
}
