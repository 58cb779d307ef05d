// Package erasure encodes a segment into k data and m parity shards with a systematic Reed-Solomon code over
// GF(2^8). Any k of the k+m shards suffice to decode it. FORMAT.md specifies the stored bytes.
//
// It owns: the layout and stored form of shards, encoding, normal and degraded reads, rebuilding and verifying.
// It must not know drives, frames, chunks or keys: all I/O goes through io.ReaderAt, ReadFunc and io.Writer.
//
// # Terms
//
// Each shard is stored as one blob and is divided into blocks. Block r of every shard forms row r, the unit of
// coding that RAID calls a stripe. A strip is a run of consecutive rows in memory. Config.Memory limits its size,
// so large segments are streamed.
//
// Data shards are contiguous ranges of the segment and are not interleaved. A healthy read therefore touches
// one drive, rarely two, and needs no decoding.
//
// # Integrity
//
// The checksum of a block also covers its segment, shard and position. A block that fails it is treated as an
// erasure. Every shard ends with a table of the checksums of all blocks of all shards, so a reconstructed block
// is verified before it is returned, whichever shards are missing (D8). These are the cross-checksums of
// Hendricks, Ganger and Reiter, "Verifying distributed erasure-coded data", PODC 2007.
//
// # Concurrency
//
// A call reads and writes different shards concurrently, and waits for all of its goroutines before it returns,
// even after an error. Coder.mu, decoder.mu and strip.mu are never nested or held during I/O.
package erasure
