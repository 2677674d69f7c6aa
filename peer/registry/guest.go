package registry

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/rules/imagename"
	"shoal/peer/transport/noderpc"
	"shoal/runtime/engine"
	"shoal/runtime/pods"
)

// The narrow calls with which a guest pulls. All but the first two name a pod, and get only what that pod's spec names.
const (
	guestHostPath      = "/guest/registry/host"
	guestNamespacePath = "/guest/registry/namespace"
	guestAuthorizePath = "/guest/registry/authorize"
	guestImagePath     = "/guest/registry/image"
	guestBlobPath      = "/guest/registry/blob"
)

// guestPull is the request of the calls that name a pod.
type guestPull struct {
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	// Image is an imagename.Name, or for guestAuthorizePath the image's namespace.
	Image    string `json:"image"`
	Platform string `json:"platform,omitempty"`
}

// guestImage describes an image's manifest or index.
type guestImage struct {
	MediaType string `json:"mediaType"`
	Digest    string `json:"digest"`
	Size      int64  `json:"size"`
	// Blobs are the digests of the image's blobs, so that the guest downloads only those that it lacks.
	Blobs []string `json:"blobs,omitempty"`
}

// GuestServer serves guests the images of their own pods.
type GuestServer struct {
	Puller *Puller
	// Pod finds a pod that is bound to the calling guest. It must not return a mirror pod, whose spec the guest has written.
	Pod func(r *http.Request, namespace, name string) (*corev1.Pod, error)
}

// Handle adds the calls.
func (s GuestServer) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+guestHostPath, noderpc.Handler(func(r *http.Request, _ struct{}) (string, error) {
		return s.Puller.Catalog.PublicHost(r.Context())
	}))
	mux.Handle("POST "+guestNamespacePath, noderpc.Handler(func(r *http.Request, name string) (string, error) {
		if len(validation.IsDNS1123Label(name)) > 0 {
			return "", errors.New("invalid namespace name")
		}
		return s.Puller.NamespaceUID(r.Context(), name)
	}))
	mux.Handle("POST "+guestAuthorizePath, noderpc.Handler(func(r *http.Request, in guestPull) (refusal string, err error) {
		pod, err := s.Pod(r, in.Namespace, in.Pod)
		if err != nil {
			return "", err
		}
		if err := s.Puller.Authorize(r.Context(), pod, in.Image); err != nil {
			return err.Error(), nil
		}
		return "", nil
	}))
	mux.Handle("POST "+guestImagePath, noderpc.Handler(func(r *http.Request, in guestPull) (guestImage, error) {
		source, err := s.resolve(r, in)
		return guestImage{source.MediaType, source.Digest, source.Size, source.Blobs}, err
	}))
	mux.Handle("GET "+guestBlobPath, http.HandlerFunc(s.serveBlob))
}

func (s GuestServer) resolve(r *http.Request, in guestPull) (engine.ImageSource, error) {
	pod, err := s.Pod(r, in.Namespace, in.Pod)
	if err != nil {
		return engine.ImageSource{}, err
	}
	for _, ref := range pods.ImagesOf(pod) {
		name, err := imagename.Parse(ref)
		if err != nil || name.String() != in.Image || !s.Puller.Serves(r.Context(), ref) {
			continue
		}
		if err := s.Puller.Authorize(r.Context(), pod, name.Namespace); err != nil {
			return engine.ImageSource{}, err
		}
		puller := *s.Puller
		puller.Platform = in.Platform
		return puller.Resolve(r.Context(), pod, name)
	}
	return engine.ImageSource{}, fmt.Errorf("pod %s/%s does not use the image %q", pod.Namespace, pod.Name, in.Image)
}

// serveBlob resolves the image again. If its tag has moved meanwhile the blob is refused, and the guest's next attempt pulls the new image.
func (s GuestServer) serveBlob(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	source, err := s.resolve(r, guestPull{query.Get("namespace"), query.Get("pod"), query.Get("image"), query.Get("platform")})
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	content, err := source.Open(r.Context(), query.Get("digest"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	defer content.Close()
	offset, err := strconv.ParseInt(query.Get("offset"), 10, 64)
	if err == nil {
		_, err = content.Seek(offset, io.SeekStart)
	}
	if err != nil {
		http.Error(w, "invalid offset", http.StatusBadRequest)
		return
	}
	if _, err := io.Copy(w, content); err != nil {
		panic(http.ErrAbortHandler) // a complete response would look like the whole blob
	}
}

// GuestPuller implements pods.Registry on a guest.
type GuestPuller struct {
	Feeder interface {
		Post(ctx context.Context, path string, body, answer any) error
		Stream(ctx context.Context, path string, query url.Values) (io.ReadCloser, error)
	}
	// Platform is the node's, such as linux/amd64.
	Platform string
	Grants   *Grants
}

// Serves implements pods.Registry.
func (p *GuestPuller) Serves(ctx context.Context, ref string) bool {
	return serves(ctx, ref, func(ctx context.Context) (host string, err error) {
		err = p.Feeder.Post(ctx, guestHostPath, struct{}{}, &host)
		return host, err
	})
}

// Authorize implements pods.Registry.
func (p *GuestPuller) Authorize(ctx context.Context, pod *corev1.Pod, namespace string) error {
	if pod.Namespace == namespace {
		return nil
	}
	key := grant{pod.Namespace, pod.Spec.ServiceAccountName, namespace}
	var refusal string
	err := p.Feeder.Post(ctx, guestAuthorizePath, guestPull{Namespace: pod.Namespace, Pod: pod.Name, Image: namespace}, &refusal)
	if err != nil {
		if p.Grants.has(key) {
			return nil
		}
		return err
	}
	p.Grants.set(key, refusal == "")
	if refusal != "" {
		return errors.New(refusal)
	}
	return nil
}

// NamespaceUID implements pods.Registry.
func (p *GuestPuller) NamespaceUID(ctx context.Context, name string) (uid string, err error) {
	ctx, cancel := context.WithTimeout(ctx, namespaceTimeout)
	defer cancel()
	err = p.Feeder.Post(ctx, guestNamespacePath, name, &uid)
	return uid, err
}

// Resolve implements pods.Registry.
func (p *GuestPuller) Resolve(ctx context.Context, pod *corev1.Pod, name imagename.Name) (engine.ImageSource, error) {
	var image guestImage
	if err := p.Feeder.Post(ctx, guestImagePath, guestPull{pod.Namespace, pod.Name, name.String(), p.Platform}, &image); err != nil {
		return engine.ImageSource{}, err
	}
	open := func(ctx context.Context, digest string) (io.ReadSeekCloser, error) {
		return &guestBlob{open: func(offset int64) (io.ReadCloser, error) {
			return p.Feeder.Stream(ctx, guestBlobPath, url.Values{
				"namespace": {pod.Namespace}, "pod": {pod.Name}, "image": {name.String()}, "platform": {p.Platform},
				"digest": {digest}, "offset": {strconv.FormatInt(offset, 10)},
			})
		}}, nil
	}
	return engine.ImageSource{MediaType: image.MediaType, Digest: image.Digest, Size: image.Size, Blobs: image.Blobs, Open: open}, nil
}

// guestBlob makes its request at the first read, because containerd seeks before it resumes a pull. containerd verifies the digest.
type guestBlob struct {
	open    func(offset int64) (io.ReadCloser, error)
	offset  int64
	content io.ReadCloser
}

func (b *guestBlob) Read(p []byte) (int, error) {
	if b.content == nil {
		content, err := b.open(b.offset)
		if err != nil {
			return 0, err
		}
		b.content = content
	}
	return b.content.Read(p)
}

func (b *guestBlob) Seek(offset int64, whence int) (int64, error) {
	if whence != io.SeekStart || offset < 0 || b.content != nil {
		return 0, errors.ErrUnsupported
	}
	b.offset = offset
	return offset, nil
}

func (b *guestBlob) Close() error {
	if b.content == nil {
		return nil
	}
	return b.content.Close()
}
