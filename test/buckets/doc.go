// Package buckets tests Strake against real S3 services: Ceph RGW, Garage, SeaweedFS and MinIO, as drives and as
// sources of a migration. make buckets installs them and runs it. The tests of full stores and of wrong answers need none of
// them, and always run.
//
// It owns: starting each service in a network namespace of its own, and what each is known to support.
// It must not be the only test of a quirk: internal/backend/object/s3 pins those for CI.
package buckets
