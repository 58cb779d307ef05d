// Package csi is what Kubernetes does with the storage driver of a real server.
//
// It owns: nothing but tests. The driver runs in virtual machines (package vm), whose kernels
// have the clients that it needs, or for FUSE alone in namespaces of this machine.
package csi
