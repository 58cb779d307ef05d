# Each value can be set with --set NAME=VALUE, or in a file for --values. Wrong ones are refused.

# `make image` builds the image. Push it to a registry that your nodes reach.
image:
  repository: strake            # such as registry.example.org/strake
  tag: ""                       # default: appVersion of the chart
  pullPolicy: IfNotPresent
imagePullSecrets: []            # such as [{name: registry}]

# The Strake server that has the volumes.
server:
  # URL of its REST interface, such as https://nas.example.org:7420. Needed unless
  # server.deploy is true. For a cluster, list all voters, separated by commas.
  url: ""

  # The Secret that holds a token with the role admin: `strake token create kubernetes --role admin --volume kubernetes`.
  # Only the controller gets it. --volume limits it to that volume, which must exist.
  tokenSecret:
    name: ""                    # an existing Secret
    key: token
  token: ""                     # or the token itself, for which the chart makes a Secret

  # The same for the nodes, with a token of the role write: `strake token create nodes --role write --volume kubernetes`.
  # With it, new volumes are mounted by fuse unless their class says otherwise. Without it, by nfs.
  nodeTokenSecret:
    name: ""
    key: token
  nodeToken: ""

  # PEM certificates to trust besides the system's: for a server with its own authority.
  ca: ""

  # Where nodes find the servers of NFS, 9P and disks. Default: the host of the URL, and these ports. Of several URLs,
  # NFS and 9P use the first; disks use any that answers.
  host: ""
  ports:
    nfs: 2049
    ninep: 564
    nbd: 10809

  # Run the server in this cluster, too. Its data is on a volume of another storage class.
  # It then needs neither a URL nor a token: it makes one for the nodes.
  deploy: false
  replicas: 1                   # or 3: a Strake cluster, of which any pod may fail
  antiAffinity: required        # or preferred: several of the 3 may share a node, and fail with it
  storage:                      # of each pod
    size: 100Gi
    className: ""               # default: that of the cluster
  # Only for nfs, 9p and disks: networks of the nodes, such as ["192.168.10.0/24"]. Any client in them
  # may mount everything: leave out the pod network.
  clients: []
  config: ""                    # more of the server's configuration (TOML)
  resources: {}                 # the server sizes its caches by limits.memory: give it at least 192Mi

driver:
  name: csi.strakefs.github.io  # do not change it while there are volumes
  volume: kubernetes            # Strake volume for classes that name none; made if missing
  # File: a volume's files are given to the pod's fsGroup. None: they are not, as needed for exports with squash = "root".
  fsGroupPolicy: File
  # OnRootMismatch: the driver changes every file if the top directory lacks the group or its permissions, else none.
  # Always: kubelet changes every file at each start of a pod, unless the pod's own fsGroupChangePolicy says otherwise.
  fsGroupChangePolicy: OnRootMismatch
  kubeletDir: /var/lib/kubelet  # differs in some distributions

controller:
  replicas: 1                   # with more, one is the leader and the others stand by
  resources: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

node:
  alwaysFuse: false             # mount by fuse also the volumes that were made for nfs or 9p
  resources: {}
  nodeSelector: {}
  tolerations: [{operator: Exists}]

# The CSI sidecars. The first three have the versions of tools/sidecars/go.mod, which `make kubernetes` tests.
sidecars:
  pullPolicy: IfNotPresent
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.2.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.13.0
  liveness: registry.k8s.io/sig-storage/livenessprobe:v2.15.0

storageClasses:
  - name: strake
    default: false              # for claims that name no class
    reclaimPolicy: Delete       # or Retain
    volumeBindingMode: Immediate
    mountOptions: []
    parameters: {}              # see docs/guides/containers.md: protocol, onDelete, copies, compression, …

snapshots:
  # Needs the snapshot controller of Kubernetes and its resource definitions.
  enabled: true
  className: strake
  default: false
  deletionPolicy: Delete        # or Retain
