// Package released holds what released versions wrote and offered, and the tests
// that every later version opens it whole and still offers it.
//
// Each directory is a version, made by its own binary:
//
//	test/released/make BINARY NAME
//
// It holds stores that use every feature once, as archives (one of a store that
// was stopped, one of a server that was killed), what was in them as lines of the
// command tree and answers of commands, and the interface: commands, configuration
// and routes. From v4 on it also holds a cluster with a second metadata group, a
// site replica, users and S3 objects, with the responses of S3 and the metrics. From v7
// on the cluster is automatic, and has an unused invite; it and the stores have shared settings.
// From v8 on the stores have a person, a shared folder and imported users. From v9 on there is
// a store that was killed under a client of NFS version 4. From v9.1 on there is a household:
// a server with people, shares, links, paired devices, SSE-C objects and a recovery kit, and a
// cluster with a witness. From v11 on it has rights that a paired computer has made, a shared folder that has
// moved with its trash, and a second factor. From v12 on it has a laptop with an unsent write and an offline folder,
// a protected schedule, a renamed file with history, and copies in their grace period. From v13 on its trash names
// the users who deleted, and client.txt lists the API of the Go package client. rare-metrics, which is written by hand,
// names the metrics that the cluster does not export after a start. From v14 on small files and the metadata in a bucket exist twice.
// From v15 on there are volumes with both hashes, and frames in blocks with every codec.
// From v16 on the groups of the cluster share its members, drives and master key.
//
// The directory reader is no version: it holds a second implementation of the stored format, in Python.
//
// A release that keeps the stored format of vN is named vN.1, vN.2 and so on. v4 is commit 6d73e42a, and v9.1 is 5ae419e9.
// v12.1 is commit e51748e6 (0.16.0), and holds only its interface. v13 has the format and the interface of 29713188 (0.17.0).
// v16.1 is commit 1937b133 (0.24.0), and holds only its interface. v16.2 holds that of commit f025fedf (0.25.0).
// v16.3 holds that of 0.26.0, with a mount's spool and a server's intent log, which the tests of their packages replay.
// v16.4 holds the interface of 0.27.0, v16.5 that of 0.28.0, v16.6 that of 0.29.0, v16.7 that of 0.30.0,
// and v16.8 that of 0.31.0.
package released
