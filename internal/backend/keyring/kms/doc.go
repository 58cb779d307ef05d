// Package kms implements keyring.Wrapper for the transit engine of HashiCorp Vault and OpenBao, and for AWS KMS
// and compatible services. It makes the few HTTP requests itself, because the vendors' client libraries would
// enlarge the binary by half.
//
// It owns: the requests, authentication and the classification of errors. It must not know the meaning of the
// secrets, or retry requests; keyring.WithRetry does that.
//
// Wrappers are safe for concurrent use and start no goroutines. They reread credential files for each request,
// so renewed credentials take effect at once.
package kms
