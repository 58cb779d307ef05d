// Package fuseconn serves a mounted /dev/fuse on Linux: it reads the kernel's requests, dispatches them to a go-fuse
// fuse.RawFileSystem, and writes the replies.
//
// It owns the requests in flight, their buffers and goroutines, and notifications. It must not know the file system or
// how it is mounted. From go-fuse it uses only the protocol structs (linux/fuse.h) and the file system interface. It
// replaces go-fuse's Server, at about half the cost for a request that is served from memory.
//
// # Differences from go-fuse's Server
//
// Init is not called, because it takes a Server: see Conn.Capabilities. Writev is not called, because data is
// contiguous. Files cannot be spliced.
//
// # Goroutines
//
// Each worker reads a request and serves it. There is one worker as long as that suffices: see workerPool. A monitor
// sizes the pool, and sleeps while the mount is idle. Each request that blocks on a lock has its own goroutine. All end
// with the mount, and Conn.Serve waits for them.
//
// # Restarts
//
// A connection lasts while any process has its descriptor. Conn.Suspend ends the serving of it, and Resume continues that,
// usually in another process. In between, a Queue keeps the waiting programs killable.
//
// # Memory
//
// Each idle worker, and each request that transfers data, has a buffer for Options.MaxWrite bytes. At
// Options.MaxMemory, new requests wait in the kernel, but for at most a second each, because running requests may
// depend on them. Other requests take a few KiB and are not limited: each has a blocked process behind it.
//
// # FUSE over io_uring
//
// Linux 6.14 and later offer it with the module parameter enable_uring. It is not used, because locks can hang the
// mount. The kernel has a request queue per processor, and dispatches from it when it gets a reply on that queue
// (fs/fuse/dev_uring.c in Linux 6.18). If all dispatched requests wait for a lock, the queued unlock is never
// delivered.
//
// # Locks
//
// interruptTable.mu, then requestSlot.mu. Neither is held while the file system or the kernel is called.
package fuseconn
