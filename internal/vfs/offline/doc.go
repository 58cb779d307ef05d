// Package offline is the disk tier of a soft remote mount (remote.Options.Soft): what a laptop keeps so that it can
// leave the network.
//
// It owns a local directory with two things:
//
//   - The spool has the changes that programs were told are written, and that the server may lack. It is written when
//     the connection is lost. If the session survives, package remote sends them as ever; else they are delivered from
//     here, in place only to the version that they were made against (vfs.Lineage).
//   - The cache has the listings and files of the folders that are marked for offline use. Only a call that the session
//     has failed with remote.ErrAway is served from it, so it weakens no guarantee of a connected mount.
//
// No change is accepted while the server is away, and fsync is always the server's. The package must not know how
// the FS is mounted or dialled.
//
// One goroutine refreshes the cache, one delivers the spool, one clears the lossMarker, and one writes each batch.
// batch.mu and lossMarker.mu are above spool.mu; that, cache.mu, places.mu and shadows.mu are leaves.
package offline
