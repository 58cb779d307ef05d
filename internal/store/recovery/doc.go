// Package recovery checks a store and brings its metadata back: fsck, rebuild from the drives, recovery
// with a kit, restore to a moment, dump and load, and the roll-forward and repair at a server's start.
//
// All but Checker work on a data directory that no server is serving. It knows nothing of clusters: a tool
// that needs the whole store gets an Opener.
package recovery
