// Package paired is the API of paired devices: computers that joined with a code, and apps that have an app password.
//
// It owns: who may pair, list and revoke, and what people are shown for it. A device is an access key that is marked
// with its kind: the package stores nothing of its own, and must not know how a key is checked or how a client mounts.
// It starts no goroutine.
package paired
