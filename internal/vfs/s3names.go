package vfs

// The names and extended attributes in which buckets are stored. Package door/s3/keyspace describes the layout.
const (
	S3Prefix     = ".s3~"                // begins every reserved name
	SelfName     = S3Prefix + "self"     // the object whose key is the path of its directory
	EmptyName    = S3Prefix + "0"        // an empty key component, as after the slash of a folder
	VersionsName = S3Prefix + "versions" // the directory with the noncurrent versions of the keys beside it
	UploadsName  = S3Prefix + "uploads"  // the directory with the parts of uploads
	S3TempPrefix = S3Prefix + "tmp-"     // begins the name of an object that is being received

	BucketXattr       = "user.s3.bucket" // the settings of a bucket
	ObjectXattr       = "user.s3.object" // the record of an object
	BucketPolicyXattr = "user.s3.policy" // on a bucket's directory: its access policy
	KeyXattr          = "user.s3.name"   // the part of a key that a hashed name stands for
)

// PurgeReplaced, as the Op.Target of the OpXattr that stores an uploaded object's record, keeps the file that the upload
// replaces out of the trash. It counts only for fsapi.RoleVersionOwner, and earlier releases ignore it.
const PurgeReplaced = "purge"
