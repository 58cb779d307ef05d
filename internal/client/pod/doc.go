// Package pod does for a server in a pod of the Helm chart what an administrator does on a machine: it creates the
// cluster, invites the other pods, and gives the nodes of Kubernetes a token.
//
// It owns: the content of the chart's two Secrets, the addresses of the pods, and the answers to kubelet's probes. It
// must not know how a server runs: it calls the admin API on the server's socket.
//
// # Addresses
//
// Each pod of a cluster has a Service of its own name, and is known by that Service's IP address. It outlives the pod,
// and mounts reach it from the host, where the names of Kubernetes do not resolve.
//
// # Secrets
//
// The chart creates both empty. Only the leader writes them.
//
//	NAME-join    cluster: the cluster's ID. While it is set, no pod creates a store
//	             POD: an invite for that pod, until it has joined
//	NAME-mounts  token, token-name, ca.pem: what the driver on the nodes mounts with
//	             url-REPLICAS: the servers. The driver's pod cannot start before its key is there
package pod
