package apiv1

import "github.com/strakefs/strake/internal/core/api"

// Users and user groups.
var (
	Me = JSON[api.Empty, api.Me]{get("/v1/me",
		"Who the caller is, with their private folder and the folders shared with them.")}
	AddPerson = JSON[api.PersonAdd, api.Person]{post("/v1/admin/people",
		"Add a person: a user with a password and a private folder.")}
	ListUsers  = JSON[api.Empty, api.Users]{get("/v1/admin/users", "List users.")}
	CreateUser = JSON[api.UserCreate, api.UserCreated]{post("/v1/admin/users",
		"Make a user, with an access key whose secret is shown once.")}
	ShowUser    = JSON[api.Named, api.User]{get("/v1/admin/users/show", "Show one user.")}
	SetUser     = JSON[api.UserSet, api.User]{post("/v1/admin/users/set", "Change a user.")}
	DeleteUser  = JSON[api.Revoke, api.Revoked]{post("/v1/admin/users/delete", "Delete a user with all access keys.")}
	ImportUsers = JSON[api.UsersImport, api.UsersImported]{post("/v1/admin/users/import",
		"Import the users, groups, access keys and policies of a MinIO.")}
	ListUserGroups  = JSON[api.Empty, api.Groups]{get("/v1/admin/groups", "List groups.")}
	CreateUserGroup = JSON[api.GroupCreate, api.Empty]{post("/v1/admin/groups", "Make a group.")}
	SetUserGroup    = JSON[api.GroupSet, api.Revoked]{post("/v1/admin/groups/set", "Change a group.")}
	DeleteUserGroup = JSON[api.Named, api.Empty]{post("/v1/admin/groups/delete", "Delete a group without members.")}
)

// Signing in.
var (
	SetPassword = JSON[api.PasswordChange, api.Empty]{post("/v1/password",
		"Change a password: a user their own, with the old one; an administrator anybody's. Access keys stay.")}
	CreateSession = JSON[api.SessionCreate, api.Session]{post("/v1/session",
		"Exchange a token of the configured OIDC issuer for temporary credentials.")}
	CreateConsoleLink = JSON[api.Empty, api.ConsoleLink]{post("/v1/admin/console/link",
		"Make a link that signs in to the console once, as the caller.")}
	BeginSecondFactor = JSON[api.SecondFactorBegin, api.SecondFactorOffer]{post("/v1/second-factor/begin",
		"Draw the secret of a second factor for the caller. Nothing changes yet.")}
	EnableSecondFactor = JSON[api.SecondFactorEnable, api.RecoveryCodes]{post("/v1/second-factor",
		"Turn the caller's second factor on. Their password then works only in the console, with a code.")}
	ReplaceRecoveryCodes = JSON[api.SecondFactorChange, api.RecoveryCodes]{post("/v1/second-factor/recovery-codes",
		"Replace the caller's recovery codes, in a session of the console that has passed the second factor.")}
	RemoveSecondFactor = JSON[api.SecondFactorChange, api.Empty]{post("/v1/second-factor/remove",
		"Turn the caller's second factor off, in such a session.")}
	ResetSecondFactor = JSON[api.Named, api.Empty]{post("/v1/admin/users/reset-second-factor",
		"Remove a user's second factor. On the local socket only.")}
)

// Tokens and access keys.
var (
	ListTokens      = JSON[api.Empty, api.Tokens]{get("/v1/admin/tokens", "List tokens.")}
	CreateToken     = JSON[api.TokenCreate, api.Token]{post("/v1/admin/tokens", "Make a token; its secret is shown once.")}
	DeleteToken     = JSON[api.Revoke, api.Revoked]{post("/v1/admin/tokens/delete", "Revoke a token, and what was made with it.")}
	ListAccessKeys  = JSON[api.AccessKeysReq, api.AccessKeys]{get("/v1/admin/access-keys", "List the access keys of a user, or all.")}
	CreateAccessKey = JSON[api.AccessKeyCreate, api.AccessKey]{post("/v1/admin/access-keys",
		"Make an access key; its secret is shown once.")}
	SetAccessKey = JSON[api.AccessKeySet, api.Revoked]{post("/v1/admin/access-keys/set",
		"Disable an access key, or have it work again.")}
	RenewAccessKey = JSON[api.AccessKeyRenew, api.Empty]{post("/v1/admin/access-keys/renew",
		"Extend the life of an access key that expires.")}
	DeleteAccessKey = JSON[api.Revoke, api.Revoked]{post("/v1/admin/access-keys/delete",
		"Delete an access key, and what was made with it.")}
	MadeWith = JSON[api.MadeWithReq, api.Revoked]{get("/v1/admin/made-with",
		"What was made by a user, or with an access key or a token, and would end with it.")}
)

// Access policies, shared folders and links.
var (
	ListAccessPolicies = JSON[api.Empty, api.AccessPolicies]{get("/v1/admin/access-policies", "List access policies.")}
	PutAccessPolicy    = JSON[api.AccessPolicyPut, api.AccessPolicyStored]{post("/v1/admin/access-policies",
		"Add or replace an access policy, which holds at once.")}
	ShowAccessPolicy   = JSON[api.Named, api.AccessPolicy]{get("/v1/admin/access-policies/show", "Show one access policy.")}
	DeleteAccessPolicy = JSON[api.Named, api.Revoked]{post("/v1/admin/access-policies/delete",
		"Delete an access policy that nobody has.")}
	ShowAccess = JSON[api.PathReq, api.Grants]{get("/v1/access",
		"Who can reach a path or something below it, and why. A member asks about their private folder.")}
	ListSharedFolders = JSON[api.Empty, api.FolderShares]{get("/v1/folders",
		"List shared folders: for a member those in their private folder.")}
	ShareFolder = JSON[api.FolderShareSet, api.FolderShare]{post("/v1/folders",
		"Share a folder with a user, a group or everybody, or take that back. A member shares within their private folder.")}
	ListLinks = JSON[api.Empty, api.Shares]{get("/v1/admin/shares",
		"List links to files, the newest first; a member gets their own.")}
	CreateLink = JSON[api.ShareCreate, api.Share]{post("/v1/admin/shares",
		"Create an expiring link that lets anyone read a file or directory, or add files; it is shown once.")}
	DeleteLink = JSON[api.ShareID, api.Empty]{post("/v1/admin/shares/delete",
		"End a link; a member ends their own, and those into their private folder.")}
)

// Paired devices.
var (
	CreatePairingCode = JSON[api.PairingCreate, api.PairingCode]{post("/v1/pairing/codes",
		"Make a code with which one computer joins within ten minutes. A member may, for themselves.")}
	ServerIdentity = JSON[api.Empty, api.ServerIdentity]{get("/v1/pairing/identity",
		"How to verify this server. A pairing code proves the answer.")}
	RedeemPairingCode = JSON[api.PairingRedeem, api.Pairing]{post("/v1/pairing/redeem",
		"Exchange the secret of a pairing code for an access key, over TLS or on this machine.")}
	ListPaired      = JSON[api.PairedDevicesReq, api.PairedDevices]{get("/v1/paired", "List paired devices. A member sees their own.")}
	ServerAddresses = JSON[api.Empty, api.ServerAddresses]{get("/v1/paired/addresses",
		"List the addresses of the server and its nodes, which connected computers keep. A member may.")}
	LastRewind = JSON[api.Empty, api.Rewind]{get("/v1/paired/rewind",
		"Show to what time the last recovery or rollback has taken the server back. A member may.")}
	CreateAppPassword = JSON[api.AppPasswordCreate, api.AppPassword]{post("/v1/paired/app-password",
		"Make a password for one WebDAV client; it is shown once. A member may, for themselves.")}
	RevokePaired = JSON[api.PairedRevoke, api.PairedDevice]{post("/v1/paired/revoke",
		"Revoke a device, which ends its connections and what was made with it. A member may revoke their own.")}
)
