// Package minio tests the move from a real MinIO: strake migrate, and its clients afterwards. It needs root,
// as everything runs in a network namespace, and minio and mc, which tools/needs installs.
package minio
