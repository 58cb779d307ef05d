// Package devices tests a laptop that joins a server with a pairing code: the real program and a real mount, on two
// machines that are network namespaces. It needs root.
package devices
