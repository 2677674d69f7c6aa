package engine

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"shoal/runtime/credentials"
)

// Errors of an Engine. Callers test with errors.Is; the text wrapped around them is shown to users in container statuses and events.
var (
	// ErrNotFound: no sandbox, container or process of that identity exists (any more).
	ErrNotFound = errors.New("not found")
	// ErrImageNotFound: the image is not on this node.
	ErrImageNotFound = errors.New("image not found")
	// ErrImageInvalid: the reference cannot be parsed. Do not retry.
	ErrImageInvalid = errors.New("invalid image reference")
	// ErrImagePull: the registry refused, does not have the image, cannot be reached, or sent something broken.
	ErrImagePull = errors.New("image pull failed")
	// ErrConfig: the container cannot be created as specified (unknown user, missing seccomp profile, …). The kubelet's
	// CreateContainerError.
	ErrConfig = errors.New("container cannot be created as asked")
	// ErrStart: the container was created, but its process did not start (no such file, permission). The kubelet's
	// RunContainerError. The container remains, exited with code 127 or 128, so that the failure is visible.
	ErrStart = errors.New("container did not start")
	// ErrNotRunning: the target of an exec, attach or dial is not running.
	ErrNotRunning = errors.New("not running")
	// ErrSandboxDead: the pause process of the pod's sandbox has exited. No container can be created until the sandbox is removed and re-created.
	ErrSandboxDead = errors.New("the pod's sandbox has exited")
	// ErrUnavailable: the runtime itself is unreachable, as during its restart. Retry.
	ErrUnavailable = errors.New("container runtime unavailable")
)

// Engine is a node's container runtime, one of the four interfaces to the kernel. It has two implementations: containerd
// (runtime/containerd), and a model for simulation and tests.
//
// Every method is idempotent: if the requested state already exists, the method returns it. Calls for different pods or containers
// may be concurrent. The agent never overlaps two calls for one container, except for streams and stats, and except that Kill may
// interrupt a waiting Stop. An Engine has no policy: it never restarts, pulls, deletes or kills anything by itself. Sandboxes and
// containers survive a restart of the Engine or its caller, and List finds them.
type Engine interface {
	Sandboxes
	Containers
	Images
	Streams

	// Events delivers container events. The channel is created once, has one reader, and is never closed. An Engine that may have
	// missed an event (it was restarted, or the reader was slow) sends EventResync.
	Events() <-chan Event
	// List returns all sandboxes and containers that were not removed, including exited containers and those of an earlier process
	// that was killed. Exit codes must be correct even for containers that exited while no process was watching.
	List(ctx context.Context) (Inventory, error)
	// Stats returns present usage of every running container and of every pod's cgroup.
	Stats(ctx context.Context) ([]PodStats, error)
	// Details returns further cgroup counters of a container, or of the whole pod for an empty ID. It is slower than Stats.
	// ErrNotFound if there is no such cgroup.
	Details(podUID, containerID string) (Details, error)
	// Info returns the runtime's name and version, and the file system of images and writable layers. ErrUnavailable if the runtime
	// is unreachable; the node is then not ready.
	Info(ctx context.Context) (Info, error)
	// MemoryRoom returns the memory that the cgroups above the pods allow them. It reads the kernel's files, without calling the
	// runtime.
	MemoryRoom() (MemoryRoom, error)
	// PIDLimit reads how many more processes the pods may start together.
	PIDLimit() PIDLimit
}

// Sandboxes creates and removes the environment that a pod's containers share.
type Sandboxes interface {
	// CreateSandbox creates pinned net, ipc and uts namespaces, the pod's cgroup and its shared /dev/shm (64 MiB tmpfs). For a known
	// UID it returns the existing sandbox. It brings up loopback in a new network namespace; the mesh configures the rest.
	CreateSandbox(ctx context.Context, spec SandboxSpec) (Sandbox, error)
	// RemoveSandbox kills the pod's remaining processes, and removes its containers, namespaces and cgroups. Unknown UID: nil.
	RemoveSandbox(ctx context.Context, podUID string) error
	// Resize changes the CPU and memory settings of the pod's cgroup and of running containers (by ID) in place. Increases apply to
	// the pod first, decreases to the containers first. ErrNotFound, ErrConfig (a limit below the current usage, or the kernel
	// refused).
	Resize(ctx context.Context, podUID string, pod Resources, containers map[string]Resources) error
}

// Containers creates, starts, stops and removes containers.
type Containers interface {
	// Create creates a container without starting it. Its identity is (pod UID, container name, attempt); for a known identity
	// Create returns the existing container in any state. ErrImageNotFound, ErrConfig, ErrNotFound (no sandbox), ErrUnavailable.
	Create(ctx context.Context, spec ContainerSpec) (ContainerState, error)
	// Start returns once the process runs (StartedAt, PID). For a running or exited container it returns the current state.
	// ErrStart, ErrNotFound.
	Start(ctx context.Context, id string) (ContainerState, error)
	// Stop sends the container's stop signal (spec, then image, then SIGTERM), waits up to grace, then SIGKILLs everything in the
	// container. It returns the exited state, or ctx's error without having killed. Exited already: returns that. A created
	// container that never ran becomes exited with code 137. ErrNotFound.
	Stop(ctx context.Context, id string, grace time.Duration) (ContainerState, error)
	// Kill is Stop with no grace.
	Kill(ctx context.Context, id string) (ContainerState, error)
	// Remove deletes an exited or created container and its writable layer; a running one is killed first. Unknown ID: nil.
	// The log file is the caller's.
	Remove(ctx context.Context, id string) error
}

// Images holds the node's images.
type Images interface {
	// Image finds a local image by any reference users may write ("nginx", "nginx:1.27", "host/x@sha256:…") or by ID. Never the
	// network. ErrImageNotFound, ErrImageInvalid.
	Image(ctx context.Context, ref string) (Image, error)
	// Pull downloads an image's missing layers and unpacks it. It tries each of auth in order, then no credentials. progress may be
	// nil; it is called at most once a second. Concurrent pulls of one reference share one transfer. ErrImageInvalid, ErrImagePull,
	// ErrUnavailable.
	Pull(ctx context.Context, ref string, auth []Auth, progress func(Progress)) (Image, error)
	// Import loads a tarball (OCI layout or docker save, plain or gzip) and returns the images in it, unpacked.
	Import(ctx context.Context, tarball io.Reader) ([]Image, error)
	// ListImages returns all local images.
	ListImages(ctx context.Context) ([]Image, error)
	// MountImage mounts an image read-only for the lifetime of the pod's sandbox. For a volume that is already mounted it returns
	// the same directory and ignores ref, so an empty ref tests for the mount. ErrImageNotFound, ErrNotFound (no sandbox).
	MountImage(ctx context.Context, podUID, volume, ref string) (dir string, err error)
	// RemoveImage removes every name of an image; content goes with garbage collection. Unknown: nil.
	RemoveImage(ctx context.Context, ref string) error
}

// Streams connects to running containers and pods.
type Streams interface {
	// Exec runs a command in a running container, with the container's own user, env and cwd, and returns its exit code. When ctx
	// ends the process is killed. ErrNotFound, ErrNotRunning, ErrStart (no such command).
	Exec(ctx context.Context, id string, command []string, stdio Stdio) (exitCode int, err error)
	// Attach connects to the main process's streams until the process exits or ctx is done. Earlier output is not replayed.
	// Detaching does not affect the container, except that with StdinOnce it gets EOF when the first attached stdin closes.
	Attach(ctx context.Context, id string, stdio Stdio) error
	// DialPod connects to address ("127.0.0.1:80") with the sandbox's network namespace as the source. It serves port-forward.
	DialPod(ctx context.Context, podUID, network, address string) (net.Conn, error)
}

// SandboxSpec describes the environment that a pod's containers share.
type SandboxSpec struct {
	PodUID, Namespace, Name string
	Hostname                string            // uts name; ignored with HostNetwork
	HostNetwork             bool              // the peer's own network and uts namespace; Sandbox.NetNS is then empty
	HostIPC, HostPID        bool              //
	ShareProcessNamespace   bool              // one pid namespace for all containers: needs a pause process
	UserNamespace           bool              // maps the pod's IDs, including root, to a private unprivileged range on the host
	Handler                 string            // of the pod's runtime class; "" and "runc" are the Engine's own runtime
	Sysctls                 map[string]string // "net.ipv4.ip_local_port_range" → value, set in the namespaces
	// CgroupParent is relative to the Engine's root cgroup, e.g. "burstable/pod<UID>". An intermediate cgroup's CPU weight is the
	// sum of its pods' weights.
	CgroupParent string
	Resources    Resources         // limits of the whole pod; zero values mean none
	Identity     bool              // may be a singleton: fenced without the node's lease, unless it is exempted
	Labels       map[string]string // kept, returned by List
}

// Sandbox is a created pod sandbox.
type Sandbox struct {
	PodUID, Namespace, Name string
	NetNS                   string // path of the pinned network namespace; empty with HostNetwork
	Labels                  map[string]string
	CreatedAt               time.Time
}

// ContainerSpec is the input for one container's OCI spec. Empty fields default to the image's configuration.
type ContainerSpec struct {
	PodUID, Namespace, PodName string
	Name                       string
	Attempt                    int // 0 for the first; each restart is a new container with the next number

	Image   string   // as the user wrote it
	ImageID string   // Image.ID to run; wins over Image
	Command []string // replaces the image's entrypoint, and drops its arguments when Args is empty
	Args    []string // replaces the image's arguments
	Env     []EnvVar // on top of the image's, in order, later wins
	WorkDir string   // "" = the image's

	Stdin, StdinOnce, TTY bool
	StopSignal            string // "SIGUSR1"; "" = the image's, then SIGTERM

	Ulimits []Ulimit // of its processes, also those of Exec; the other limits are the node's

	Mounts    []Mount
	Devices   []Device
	CDI       []string // devices by their names in the Container Device Interface
	Resources Resources
	Security  Security
	// Annotations are for the runtime.
	Annotations map[string]string

	HostPID           bool   // the node's pid namespace
	SharePID          bool   // the sandbox's pid namespace (ShareProcessNamespace)
	TargetContainerID string // join this container's pid namespace (ephemeral containers)

	// LogPath is the absolute path of the log, in CRI format ("2006-01-02T15:04:05.999999999Z stdout F text"). The writer appends,
	// makes the directory, and rotates: above LogMaxBytes path.N-1 → path.N, …, path → path.1, at most LogMaxFiles files in all.
	LogPath     string
	LogMaxBytes int64
	LogMaxFiles int
	// Piped holds the output back for one client, instead of passing it through the log. The log gets a copy unless Unlogged is set.
	Piped, Unlogged bool
	// Volatile omits all syncs of the writable layer, which never survives a reboot. Otherwise its unmount syncs the whole file system that holds it.
	Volatile bool

	Labels map[string]string // kept, returned by List and in every ContainerState
}

// Ulimit is a resource limit of setrlimit(2).
type Ulimit struct {
	Name       string // "nofile" for RLIMIT_NOFILE
	Soft, Hard uint64
}

// EnvVar is one environment variable, already expanded.
type EnvVar struct{ Name, Value string }

// Mount binds a host path into a container.
type Mount struct {
	HostPath, ContainerPath string
	ReadOnly                bool
	RecursiveReadOnly       bool   // read-only below too
	Propagation             string // "" or "private", "rslave", "rshared"
	Seed                    bool   // while it is empty, it first gets the image's files at ContainerPath
	// Tmpfs makes the mount a new tmpfs with these options, which ends with the container. Only ContainerPath and ReadOnly then apply.
	Tmpfs []string
}

// ShmSize is the size of /dev/shm in Kubernetes and in Docker, in bytes.
const ShmSize = 64 << 20

// Device gives a host device to a container.
type Device struct {
	HostPath, ContainerPath string
	Permissions             string // "rwm"
}

// Equipment holds the settings that a container needs to use its allocated devices. The fields match those of ContainerSpec.
type Equipment struct {
	Env         []EnvVar          `json:"env,omitempty"`
	Mounts      []Mount           `json:"mounts,omitempty"`
	Devices     []Device          `json:"devices,omitempty"`
	CDI         []string          `json:"cdi,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// Resources are cgroup settings. Zero means no limit.
type Resources struct {
	CPUShares   uint64 // cgroup v1 scale, 2 … 262144
	CPUQuota    int64  // µs in each CPUPeriod
	CPUPeriod   uint64 // µs
	Memory      int64  // bytes, limit
	PidsLimit   int64
	OOMScoreAdj int  // -1000 … 1000; the Engine raises it to the lowest value that it may set
	OOMGroup    bool // the kernel kills all processes of the container or none; with cgroup v2
	HugePages   map[string]uint64
}

// Security is the merged security context of pod and container.
type Security struct {
	Privileged           bool
	User, Group          *int64 // nil = the image's user, and its group
	UserName             string // "USER[:GROUP]" in the place of the image's user, if User is nil
	SupplementalGroups   []int64
	StrictSupplemental   bool // do not add the groups that the image's /etc/group gives the user
	ReadOnlyRoot         bool
	NoNewPrivileges      bool
	AddCaps, DropCaps    []string // "NET_ADMIN", without CAP_; "ALL"
	Seccomp              string   // "" or "runtime/default", "unconfined", or an absolute path of a profile
	AppArmor             string   // "" (the runtime's default when the kernel has it), "unconfined" or a loaded profile's name
	UnmaskedProc         bool     // procMount: Unmasked
	SELinuxUser, SELinux string   // user; "role:type:level"; passed through when the kernel has SELinux
}

// Status of a container.
type Status string

// The states of a container.
const (
	StatusCreated Status = "created"
	StatusRunning Status = "running"
	StatusExited  Status = "exited"
)

// ContainerState is a container as it is now.
type ContainerState struct {
	ID                    string // without the "containerd://"
	PodUID, Name          string
	Attempt               int
	Labels                map[string]string
	Image, ImageID        string // reference as written; ID that runs
	Status                Status
	PID                   int       // on the host; 0 unless running
	CreatedAt             time.Time //
	StartedAt, FinishedAt time.Time // zero when it did not happen; a start that failed has both equal
	ExitCode              int       // 128 + n for signal n; 255 if unknown (the host was restarted)
	OOMKilled             bool
	Message               string // why the start failed
	IgnoredDevices        string // the paths at which the container has the standard device in place of its own; only Create sets it
	LogPath               string
	User                  *ProcessUser // the user that it was started as; nil if unknown
}

// ProcessUser is the user and the groups of a process, as IDs inside its container.
type ProcessUser struct {
	UID, GID int64
	Groups   []int64 // GID among them
}

// Inventory is the Engine's whole state.
type Inventory struct {
	Sandboxes  []Sandbox
	Containers []ContainerState
}

// EventKind is the type of an Event.
type EventKind string

// The kinds of events.
const (
	EventExited EventKind = "exited" // a container's main process exited; State is complete (code, time, OOMKilled)
	EventResync EventKind = "resync" // something may have been missed: List again
)

// Event is a notification from an Engine.
type Event struct {
	Kind  EventKind
	State ContainerState // for EventExited
}

// Image is a local image.
type Image struct {
	ID      string   // "sha256:…" of its config
	Names   []string // "docker.io/library/nginx:1.27"
	Digests []string // "docker.io/library/nginx@sha256:…"
	Size    int64    // bytes of its compressed layers, configs and manifests
	User    string   // as in the image config: "", "0", "app", "1000:1000"
	Volumes []string // paths that the image wants to have a volume at
	Auth    *Auth    // set by Pull: the credential that succeeded; nil for an anonymous pull
}

// Auth is one registry credential.
type Auth = credentials.Auth

// Progress of a pull.
type Progress struct{ DoneBytes, TotalBytes int64 }

// Size of a terminal in characters.
type Size struct{ Width, Height uint16 }

// Stdio are the streams of exec and attach. Nil ones are not wanted. With TTY, Err is unused and Resize may send sizes.
// Out and Err are written concurrently.
type Stdio struct {
	In       io.Reader
	Out, Err io.Writer
	TTY      bool
	Resize   <-chan Size
	// KillSession makes Exec also kill the processes that the command has started, if ctx ends while the command runs. It has no effect in a
	// pod with a runtime handler.
	KillSession bool
}

// PodStats is the usage of one pod: its cgroup's and its containers'.
type PodStats struct {
	PodUID     string
	Usage      Usage
	DiskBytes  uint64 // read from and written to block devices since the start
	Containers []ContainerStats
}

// ContainerStats is the usage of one running container.
type ContainerStats struct {
	ID, Name string
	PID      int // on the host
	Usage    Usage
	RootFS   FSUsage // writable layer
}

// Usage is a sample of CPU and memory usage.
type Usage struct {
	At               time.Time
	CPUNanos         uint64 // consumed since start, nanoseconds of cpu time
	MemoryBytes      uint64 // all charged memory
	WorkingSetBytes  uint64 // MemoryBytes less inactive file cache
	RSSBytes         uint64
	PageFaults       uint64
	MajorPageFaults  uint64
	Processes        uint64
	MemoryLimitBytes uint64 // 0 = none
	CacheBytes       uint64 // file cache, of MemoryBytes
	SwapBytes        uint64
	Periods          uint64 // elapsed CFS quota periods; ThrottledPeriods are those that exhausted the quota
	ThrottledPeriods uint64
	ThrottledNanos   uint64 // total time throttled
}

// FSUsage is disk use in bytes and inodes.
type FSUsage struct{ UsedBytes, InodesUsed uint64 }

// MemoryRoom is the memory that the cgroups above all pods allow them, in bytes.
type MemoryRoom struct {
	Limit     uint64 // the smallest limit; 0 = none
	Available uint64 // bytes left until the first limit is reached; valid only with a Limit
}

// PIDLimit is the PID limit that is closest to being reached among the cgroups above all pods.
type PIDLimit struct {
	Limit, Available uint64 // both 0 without a limit
}

// Info describes the runtime.
type Info struct {
	Name, Version string // "containerd", "2.4.2"
	ImageRoot     string // dir of images and writable layers, for statfs
	ImageBytes    uint64 // used by images
}
