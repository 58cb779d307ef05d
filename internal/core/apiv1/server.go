package apiv1

import "github.com/strakefs/strake/internal/core/api"

// Routes that need no credential.
var (
	Healthz       = HTTP[api.Empty, api.Empty]{get("/healthz", "200 while the process lives.")}
	Readyz        = HTTP[api.Empty, api.Empty]{get("/readyz", "200 while every door answers.")}
	Metrics       = HTTP[api.Empty, api.Empty]{get("/metrics", "Metrics in Prometheus' text format.")}
	OpenAPI       = HTTP[api.Empty, api.Empty]{get("/v1/openapi.json", "This document.")}
	CACertificate = Raw[api.Empty]{get("/v1/ca.pem",
		"The server's own certificate authority, for clients to trust; 404 where it has none.")}
)

// Monitoring.
var (
	Status      = JSON[api.Empty, api.Status]{get("/v1/status", "How the server is.")}
	ListDoors   = JSON[api.Empty, api.Doors]{get("/v1/doors", "The doors that clients mount, and who has.")}
	ListClients = JSON[api.Empty, api.Clients]{get("/v1/devices", "Who is connected: mounts on this machine and others.")}
	Activity    = JSON[api.ActivityReq, api.Activity]{get("/v1/admin/activity",
		"What clients, drives and buckets did within the last seconds.")}
	Trace = Stream[api.TraceReq, api.TraceEvent]{get("/v1/admin/trace",
		"Calls of files, and requests to drives and buckets, as they happen.")}
	MetricsHistory = JSON[api.HistoryReq, api.History]{get("/v1/admin/history",
		"The history of the main metrics, at equal intervals since a time.")}
	AuditLog    = JSON[api.AuditReq, api.AuditLog]{get("/v1/admin/audit", "List the audit log, newest first.")}
	ListNotices = JSON[api.NoticesReq, api.Notices]{get("/v1/admin/notices", "List notices, newest first.")}
	TestNotices = JSON[api.Empty, api.NoticeTest]{post("/v1/admin/notices/test", "Send a test message to every receiver of notices.")}
)

// Configuration.
var (
	ShowConfig = JSON[api.Empty, api.Settings]{get("/v1/admin/config", "The effective configuration.")}
	SetConfig  = JSON[api.SettingsChange, api.SettingsChanged]{post("/v1/admin/config",
		"Change shared settings on all nodes; refused if a node cannot honour them.")}
	ShowNetwork = JSON[api.Empty, api.Network]{get("/v1/admin/network",
		"Whether other machines reach the server with HTTPS, and what keeps that from changing.")}
	SetNetwork = JSON[api.NetworkChange, api.Network]{post("/v1/admin/network",
		"Open the console, REST, WebDAV and S3 to the network with HTTPS and announce the server, or close them.")}
	AcceptClock = JSON[api.Empty, api.Warned]{post("/v1/admin/clock/accept",
		"Declare the server's date right, after a jump of its clock or a long downtime.")}
)

// The set-up guide.
var (
	ShowSetup = JSON[api.Empty, api.Setup]{get("/v1/admin/setup",
		"How far the server is set up, and the bucket providers that it knows.")}
	MarkSetup = JSON[api.SetupMark, api.Setup]{post("/v1/admin/setup",
		"Mark a step of the set-up guide as done, or the guide as finished.")}
	ListDisks = JSON[api.Empty, api.Disks]{get("/v1/admin/setup/disks",
		"List the disks and network mounts of the server's machine.")}
	SetupFolder = JSON[api.SetupFolder, api.Drive]{post("/v1/admin/setup/disks",
		"Store files in a folder on a disk or NAS; repeatable.")}
	SetupBucket = JSON[api.SetupBucket, api.Drive]{post("/v1/admin/setup/bucket",
		"Test a bucket, and add it as a drive with stored keys; repeatable.")}
	ListProposals = JSON[api.ProposalsReq, api.Proposals]{get("/v1/admin/setup/copies",
		"Propose copies for the present drives, with their space, cost and what they survive.")}
	ApplyProposal = JSON[api.ProposalChoice, api.ProposalApplied]{post("/v1/admin/setup/copies",
		"Give the default volume the copies of a proposal.")}
	SetupSnapshots = JSON[api.Empty, api.SetupDone]{post("/v1/admin/setup/snapshots",
		"Give the default volume the recommended snapshot schedule, or protect the one that it has.")}
	SetupFamily = JSON[api.Empty, api.SetupDone]{post("/v1/admin/setup/family",
		"Make the folder /family, in which every user may write. This is done once.")}
	SetupAlerts = JSON[api.SetupAlerts, api.SetupDone]{post("/v1/admin/setup/alerts",
		"Send a test message to a webhook or by e-mail, and keep that receiver of notices if it takes it.")}
)

// Mounts and their locks.
var (
	Mount     = JSON[api.MountReq, api.Mounted]{post("/v1/admin/mount", "Mount a volume on this machine.")}
	Unmount   = JSON[api.MountReq, api.Empty]{post("/v1/admin/umount", "Take a mount down.")}
	ListLocks = JSON[api.Named, api.Locks]{get("/v1/admin/locks", "List the locks of files that are held now.")}
	FreeLocks = JSON[api.Named, api.LocksFreed]{post("/v1/admin/locks/free",
		"Free the locks of a client that does not come back: of NFS, or of strake mount --server.")}
	ListSambaUsers = JSON[api.Empty, api.SambaUsers]{get("/v1/admin/samba",
		"For strake samba, on the local socket only: the users, with the NT hashes of their passwords.")}
	SetSamba = JSON[api.SambaSet, api.SambaUsers]{post("/v1/admin/samba",
		"The same, after beginning or ending to keep NT hashes.")}
	UserMountServers = JSON[api.Empty, api.Cluster]{get("/v1/remote/user/servers",
		"For the same clients: the addresses of the cluster's nodes; 404 where there is no cluster.")}
)

// Routes that upgrade the connection to api.SessionProtocol. A server that does not support mounts by users answers
// UserSession with 404. The path parameter of the last two is api.SambaUser.ID.
var (
	Session = get("/v1/remote",
		"The connections of strake mount --server. A token that may write does so as any user.")
	ReadOnlySession = get("/v1/remote/read",
		"The same for a client that may only read.")
	UserSession = get("/v1/remote/user",
		"The connections of strake mount --user. It takes Basic authentication with a user's name or access key and the secret, "+
			"over TLS or on this machine.")
	ReadOnlyUserSession = get("/v1/remote/user/read",
		"The same for a mount that only reads.")
	SambaSession = get("/v1/remote/samba/{path...}",
		"For strake samba, on the local socket only: the connections of a mount with the rights of the user with this id.")
	TimeMachineSession = get("/v1/remote/timemachine/{path...}",
		"The same, with the right to that user's volume for Time Machine only.")
)

// SessionFor returns the route at which a mount with a token, or on the socket, opens its session.
func SessionFor(readOnly bool) Route {
	if readOnly {
		return ReadOnlySession
	}
	return Session
}

// UserSessionFor is SessionFor for a mount with a user's credentials.
func UserSessionFor(readOnly bool) Route {
	if readOnly {
		return ReadOnlyUserSession
	}
	return UserSession
}
