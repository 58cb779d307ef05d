// Package sigv4 verifies AWS Signature Version 4 in Authorization headers, presigned URLs and chunked bodies.
// It also supports version 2, for presigned URLs and POST forms only.
//
// It follows "Authenticating Requests (AWS Signature Version 4)" in the Amazon S3 API Reference. The caller
// looks up secret keys and authorizes requests.
package sigv4
