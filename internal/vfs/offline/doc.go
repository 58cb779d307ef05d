// Package offline adds a local disk tier to a remote mount, so that it loses no closed file with its server or its
// session (D33), and a laptop can still read selected folders.
//
// It owns a local directory with two parts:
//
//   - The spool holds changes that were acknowledged to programs but are not durable at the server. They are written to
//     an encrypted journal when they are overdue, or the connection is lost. If the session survives, package remote
//     sends them as usual. Otherwise they are replayed from the spool: in place if the server still has the version that
//     they were made against (vfs.Lineage) and no lock was lost, and into a conflict copy if not.
//   - The cache of a soft mount (remote.Options.Soft) holds the listings and files of the folders that are marked for
//     offline use. It serves only calls that the session has failed with vfs.ErrAway, so it weakens no guarantee of a
//     connected mount.
//
// An NFS client keeps its dirty pages through an outage. If their file has changed meanwhile, they pass through the
// spool too (pageCache).
//
// No change is accepted while the server is unreachable, and fsync succeeds only when the server has the data.
// The package must not know how the FS is mounted or dialled.
//
// One goroutine refreshes the cache, one writes the journal, and one delivers the spool, with some more during a
// replay. spool.saving is taken before the session's locks, and those before spool.mu, lossMarker.mu, cache.mu,
// locations.mu and shadows.mu, which are leaves. TrackPageCache starts a fourth goroutine.
package offline
