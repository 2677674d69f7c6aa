// Package testseed gives tests random numbers that repeat.
package testseed

import (
	"crypto/sha256"
	"math/rand/v2"
	"os"
	"testing"
)

// variable also seeds the property tests, so one value repeats a whole run.
const variable = "RAPID_SEED"

// Rand returns a generator that depends only on the test's name and on $RAPID_SEED, which may be unset. It is not safe for concurrent use.
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	seed := os.Getenv(variable)
	t.Logf("%s=%s repeats this test's random numbers", variable, seed)
	return rand.New(rand.NewChaCha8(sha256.Sum256([]byte(seed + " " + t.Name()))))
}
