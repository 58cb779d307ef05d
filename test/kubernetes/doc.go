// Package kubernetes tests the Helm chart on a real Kubernetes of one node, which the script "node" starts. Only
// `make kubernetes` runs it.
//
// It owns: that node, its images, and stand-ins for the two sidecars that are not available as Go modules. It must not
// import Strake: it uses helm and kubectl, as people do.
package kubernetes
