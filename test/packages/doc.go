// Package packages installs what `make packages` builds on machines of its own: Debian with
// systemd, in a virtual machine, and what rpm makes of the other package.
//
// It owns: what people rely on when they release, install, upgrade and remove Strake. It must
// not know how the packages are made.
package packages
