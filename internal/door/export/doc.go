// Package export says which clients may use which directories, and as which user. It is for
// doors of protocols without passwords, in which the client says who its user is.
//
// It owns: the list of exports, how a path finds its volume, the view that confines
// clients to an exported directory, the checks of the directories above a file, and the lookup of
// a user's groups. It must not know any protocol.
package export
