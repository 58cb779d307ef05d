// Package containers runs databases in Docker containers on a server's mount, while the server is restarted, upgraded and killed.
//
// It owns: nothing but tests. They need root, FUSE, Docker, PostgreSQL and SQLite.
package containers
