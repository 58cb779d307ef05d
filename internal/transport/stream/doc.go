// Package stream manages the listeners and connections of servers that do not use HTTP, such as NBD and NFS.
//
// It accepts connections, limits their number and shuts them down gracefully. It never reads or writes them.
//
// It also keeps the client connections of the whole process, HTTP included, within a share of its descriptors:
// see LimitClients.
package stream
