// Package limits tests that each annotation has a bounded cost in the code that parses it. It has no code of its own.
package limits
