// Package harness holds the tests of the scripts in hack that run the test suite and decide whether it passed.
package harness
