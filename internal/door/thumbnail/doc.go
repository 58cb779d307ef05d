// Package thumbnail makes small JPEG renditions of pictures and videos, and keeps them.
//
// It owns: which formats are read, the bounds on the time, memory, pixels and concurrency of that work, and the
// cache. It must not know HTTP or who may read a file: callers pass a file that they opened through a checked view,
// also when its rendition is cached.
//
// HEIC, AVIF and videos are decoded by libheif's converter and ffmpeg, in a sandbox. Content reaches them and comes
// back through memory, never through a disk.
//
// # The cache
//
// A rendition is the file SIZE/H/NAME. SIZE is "small" or "screen". NAME is 16 bytes in hexadecimal, and H its first
// digit. HKDF-SHA-256 of the store key, with the identity of the content as its info (see identify), gives 48 bytes:
// NAME, and the AES-256-GCM key of the file. A file has a nonce of 12 bytes, the ciphertext and the tag. The
// plaintext is the byte 'J' and a JPEG image, or 'F' and a failure in JSON.
//
// Nothing is synced, and there is no index. A file that fails authentication is made again, so any part of the cache
// can be deleted at any time.
package thumbnail
