package codec

import (
	"bytes"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"
	kubecore "k8s.io/kubernetes/pkg/apis/core"
)

func encoded(t *testing.T, object runtime.Object) []byte {
	t.Helper()
	var b bytes.Buffer
	upstream := protobuf.NewSerializer(scheme.Scheme, scheme.Scheme)
	if err := scheme.Codecs.EncoderForVersion(upstream, corev1.SchemeGroupVersion).Encode(object, &b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// Decoding in place gives the same object as upstream's decoder, for any target, and shares no memory with the source.
func TestInPlaceAgreesWithUpstream(t *testing.T) {
	upstream := scheme.Codecs.UniversalDeserializer()
	ours := NewDecoder(upstream, scheme.Scheme)
	data := encoded(t, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s"}, Data: map[string][]byte{"k": []byte("value")}})
	for name, into := range map[string]func() runtime.Object{
		"nothing":    func() runtime.Object { return nil },
		"its kind":   func() runtime.Object { return &corev1.Secret{} },
		"another":    func() runtime.Object { return &corev1.Pod{} },
		"a stranger": func() runtime.Object { return &kubecore.Secret{} },
		"unknown":    func() runtime.Object { return &runtime.Unknown{} },
	} {
		want, wantKind, wantErr := upstream.Decode(data, nil, into())
		own := bytes.Clone(data)
		got, kind, err := ours.Decode(own, nil, into())
		clear(own)
		if (err == nil) != (wantErr == nil) || !apiequality.Semantic.DeepEqual(got, want) || kind.String() != wantKind.String() {
			t.Errorf("into %s: %+v, %v, %v; upstream has %+v, %v, %v", name, got, kind, err, want, wantKind, wantErr)
		}
	}
}

// FuzzInPlace compares the result with that of upstream's decoder, for arbitrary bytes.
func FuzzInPlace(f *testing.F) {
	upstream := scheme.Codecs.UniversalDeserializer()
	ours := NewDecoder(upstream, scheme.Scheme)
	f.Add([]byte("k8s\x00"))
	f.Add([]byte(`{"kind":"Pod","apiVersion":"v1"}`))
	f.Add([]byte("k8s\x00\n\x0f\n\x02v1\x12\tConfigMap\x12\x05\n\x03\n\x01a\x1a\x00\"\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		want, _, wantErr := upstream.Decode(data, nil, nil)
		got, _, err := ours.Decode(data, nil, nil)
		if (err == nil) != (wantErr == nil) || err == nil && !apiequality.Semantic.DeepEqual(got, want) {
			t.Errorf("%+v, %v; upstream has %+v, %v", got, err, want, wantErr)
		}
	})
}

// TestDefaults: an object that an earlier version stored gets this version's defaults, also in a binary without the API server.
func TestDefaults(t *testing.T) {
	object, err := Decode(encoded(t, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "s"}}))
	if err != nil {
		t.Fatal(err)
	}
	service, ok := object.(*corev1.Service)
	if !ok || service.Spec.Type != corev1.ServiceTypeClusterIP || service.Spec.SessionAffinity != corev1.ServiceAffinityNone {
		t.Errorf("decoded %+v", object)
	}
}
