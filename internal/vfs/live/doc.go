// Package live lets users observe the calls of volumes, drives and buckets as they complete.
//
// Producers report each call to a Hub, which passes it to its observers. A Recorder aggregates the calls of the
// last seconds, and a Feed streams those that match a Filter. The package must not know the producers, or how
// calls are displayed. Without observers, a call costs one atomic load.
//
// Locks: Recorder.mu is taken before Hub.mu. A Hub holds no lock while it calls observers.
package live
