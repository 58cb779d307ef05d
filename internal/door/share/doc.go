// Package share serves share links, with which visitors without an account can read a file or directory, or
// upload files to a directory.
//
// The package owns the pages of a link, the password prompt and the naming of uploads, and ensures that no
// request reaches anything outside the shared tree. It must not know how links are created, or how they and
// their passwords are stored. It starts no goroutine.
package share
