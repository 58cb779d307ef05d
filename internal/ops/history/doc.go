// Package history is a round-robin store for metrics. It keeps the last hours at a fine resolution and the last
// month at a coarse one, in a bounded amount of memory.
//
// It owns the averaging of samples, and the file that preserves them across restarts. It must not know what a
// metric means. It starts no goroutine.
package history
