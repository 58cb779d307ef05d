// Package guards checks the tests of deletion: it switches off each guard in turn, and requires a test to fail.
//
// It owns: the list of guards. It must not be imported.
package guards
