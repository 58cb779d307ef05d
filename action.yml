name: Strake
description: >-
  Mounts a volume that is kept in a bucket: a directory for caches and artifacts that lives on after the job.
  What it holds is encrypted and deduplicated, and saved when the job ends, however it ends.
branding:
  icon: hard-drive
  color: blue

inputs:
  bucket:
    description: "Where everything is: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY. Its credentials come from the environment, or from 'role'."
    required: true
  password:
    description: Opens what is in the bucket. Nothing can be read without it, so keep a copy elsewhere than in the secrets of GitHub.
    required: true
  role:
    description: "ARN of the AWS role for an s3:// bucket. The action assumes it with GitHub's OpenID Connect token, and renews the credentials for as long as the job runs. Needs the permission id-token: write."
  path:
    description: "Directory to mount at: absolute, below ~/, or below the workspace. It is made if it is missing. Default: a directory for this job alone, which the output 'path' names."
  volume:
    description: "Volume to mount; it is made if it is missing. Default: main."
  read-only:
    description: "true: follow what another job writes, and change nothing. Any number of jobs may do that at a time; jobs that write wait for each other."
    default: "false"
  options:
    description: Mount options as of mount(8), such as noexec,noatime.
  outage-minutes:
    description: How long programs, and the end of the job, wait for a bucket that is unreachable or refuses the credentials. The job then fails.
    default: "10"
  version:
    description: "Release of Strake to fetch, as vX.Y.Z. Default: the release that this action is of, or else the strake that is installed."
  binary:
    description: Path of a strake to use instead of fetching one.

outputs:
  path:
    description: Where the volume is mounted, as an absolute path.
  existed:
    description: "true: the volume had files already. false: it is empty."

runs:
  using: node24
  main: deploy/action/main.js
  post: deploy/action/post.js
  post-if: always()
