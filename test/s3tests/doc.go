// Package s3tests runs Ceph's s3-tests against a real server, and writes the manual's page of results.
//
// It owns: the selection, the server and users that the suite needs, and the reason for each test that
// fails. It must not know anything of Strake but its command line, and holds nothing of the suite.
//
//	make s3-tests S3TESTS=CHECKOUT [PYTHON=PROGRAM] [AGAIN=1]
package s3tests
