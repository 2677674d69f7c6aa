package cri

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"

	"shoal/internal/testkit/polling"
	"shoal/runtime/pods"
	"shoal/runtime/pods/podstest"
)

// serve runs a pod on a modelled engine and returns a connection to its socket.
func serve(t *testing.T) *grpc.ClientConn {
	t.Helper()
	engine := podstest.NewEngine("img:1")
	agent, err := pods.New(pods.Config{
		Engine: engine, Network: &podstest.Network{}, Volumes: &podstest.Volumes{}, NodeName: "node-a", DataDir: t.TempDir(),
		HostIPs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Logger: slog.New(slog.DiscardHandler),
		Reports: pods.Reports{
			Status:  func(context.Context, *corev1.Pod, corev1.PodStatus) error { return nil },
			Deleted: func(context.Context, *corev1.Pod) error { return nil },
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "run", "cri.sock")
	listener, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 2)
	go func() { ended <- agent.Run(ctx) }()
	go func() { ended <- (&Server{Agent: agent, Engine: engine}).Run(ctx, listener) }()
	t.Cleanup(func() {
		cancel()
		if err := errors.Join(<-ended, <-ended); err != nil {
			t.Error(err)
		}
	})
	if _, err := Listen(path); err == nil || !strings.Contains(err.Error(), "another container runtime is listening") {
		t.Errorf("a second server at the same socket: %v", err)
	}
	agent.Set([]*corev1.Pod{{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "shop", UID: "u-1", Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{NodeName: "node-a", Containers: []corev1.Container{{Name: "main", Image: "img:1"}}},
	}})
	polling.Soon(t, "the container runs", func(context.Context) error {
		_, err := agent.Container("u-1", "main")
		return err
	})
	conn, err := grpc.NewClient("unix://"+path, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestWhatRunsIsShown(t *testing.T) {
	conn := serve(t)
	runtime, images := cri.NewRuntimeServiceClient(conn), cri.NewImageServiceClient(conn)
	labels := map[string]string{labelPod: "web", labelNamespace: "shop"}
	list, err := runtime.ListContainers(t.Context(), &cri.ListContainersRequest{Filter: &cri.ContainerFilter{
		LabelSelector: labels, State: &cri.ContainerStateValue{State: cri.ContainerState_CONTAINER_RUNNING},
	}})
	if err != nil || len(list.Containers) != 1 || list.Containers[0].Metadata.Name != "main" || list.Containers[0].Image.Image != "img:1" {
		t.Fatalf("containers %v, %v", list, err)
	}
	id := list.Containers[0].Id
	one, err := runtime.ContainerStatus(t.Context(), &cri.ContainerStatusRequest{ContainerId: id[:len(id)-1], Verbose: true})
	if err != nil || one.Status.Id != id || one.Status.StartedAt == 0 || !strings.HasSuffix(one.Status.LogPath, "/main/0.log") || !strings.Contains(one.Info["info"], `"sandboxID":"u-1"`) {
		t.Errorf("status %v, %v", one, err)
	}
	labels["app"] = "web"
	sandboxes, err := runtime.ListPodSandbox(t.Context(), &cri.ListPodSandboxRequest{Filter: &cri.PodSandboxFilter{LabelSelector: labels}})
	if err != nil || len(sandboxes.Items) != 1 || sandboxes.Items[0].Metadata.Namespace != "shop" {
		t.Errorf("pods %v, %v", sandboxes, err)
	}
	if pod, err := runtime.PodSandboxStatus(t.Context(), &cri.PodSandboxStatusRequest{PodSandboxId: "u-1"}); err != nil || pod.Status.Network.Ip == "" {
		t.Errorf("pod %v, %v", pod, err)
	}
	if all, err := images.ListImages(t.Context(), &cri.ListImagesRequest{}); err != nil || len(all.Images) != 1 {
		t.Errorf("images %v, %v", all, err)
	}
	for ref, there := range map[string]bool{"img:1": true, "other:1": false} {
		if image, err := images.ImageStatus(t.Context(), &cri.ImageStatusRequest{Image: &cri.ImageSpec{Image: ref}}); err != nil || (image.Image != nil) != there {
			t.Errorf("image %s: %v, %v", ref, image, err)
		}
	}
	if version, err := runtime.Version(t.Context(), &cri.VersionRequest{}); err != nil || version.RuntimeApiVersion != "v1" {
		t.Errorf("version %v, %v", version, err)
	}
}

func TestNothingIsChanged(t *testing.T) {
	conn := serve(t)
	runtime := cri.NewRuntimeServiceClient(conn)
	if _, err := runtime.StopPodSandbox(t.Context(), &cri.StopPodSandboxRequest{PodSandboxId: "u-1"}); status.Code(err) != codes.Unimplemented {
		t.Errorf("a pod is stopped: %v", err)
	}
	if _, err := runtime.ContainerStatus(t.Context(), &cri.ContainerStatusRequest{}); status.Code(err) != codes.NotFound {
		t.Errorf("a container without an ID: %v", err)
	}
	file := filepath.Join(t.TempDir(), "notes")
	if err := os.WriteFile(file, []byte("keep"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(file); err == nil {
		t.Error("a file was taken for a socket")
	}
}
