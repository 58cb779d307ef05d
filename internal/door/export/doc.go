// Package export decides which clients may use which directories, and as which user. It serves the doors of
// protocols without passwords, such as NFS with AUTH_SYS, in which the client asserts the identity of its user.
//
// The package owns the list of exports, the resolution of a path to its volume, the view that confines clients
// to an exported directory, the checks of a file's ancestors, and the lookup of a user's groups. It must not
// know any protocol.
package export
