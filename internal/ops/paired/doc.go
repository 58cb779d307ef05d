// Package paired is the API of paired devices: computers that joined with a code, and apps that have an app password.
//
// It decides which callers may pair, list and revoke devices, and builds the codes and addresses that they are
// shown. A device is an access key that is marked with its kind, so the package stores nothing itself. It must
// not depend on how keys are checked or how clients mount. It starts no goroutine.
package paired
