// Package offline adds a local disk tier to a soft remote mount (remote.Options.Soft), so that a laptop can
// leave the network without losing writes, and can still read selected folders.
//
// It owns a local directory with two parts:
//
//   - The spool holds changes that were acknowledged to programs but may not have reached the server. It is
//     written when the connection is lost. If the session survives, package remote sends the changes as usual.
//     Otherwise they are replayed from the spool: in place if the server still has the version that they were
//     made against (vfs.Lineage), and into a conflict copy if not.
//   - The cache holds the listings and files of the folders that are marked for offline use. It serves only
//     calls that the session has failed with remote.ErrAway, so it weakens no guarantee of a connected mount.
//
// No change is accepted while the server is unreachable, and fsync succeeds only when the server has the data.
// The package must not know how the FS is mounted or dialled.
//
// One goroutine refreshes the cache, one delivers the spool, one clears the lossMarker, and one writes each
// batch. batch.mu and lossMarker.mu are taken before spool.mu. spool.mu, cache.mu, locations.mu and shadows.mu
// are leaves.
package offline
