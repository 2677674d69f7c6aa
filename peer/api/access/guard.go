package access

import (
	"context"
	"errors"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/peer/pki"
	"shoal/peer/pki/issued"
	"shoal/peer/pki/kube"
	"shoal/peer/wire/releaseapi"
)

// GuardName is the name of the admission plugin Guard.
const GuardName = "AccessSettings"

// Guard protects the objects that configure access. Only users who may already impersonate anyone may change them, so that an operator with
// write access to ConfigMaps or Secrets in kube-system cannot make itself an administrator. Guard also refuses invalid settings.
type Guard struct {
	*admission.Handler
	authorizer authorizer.Authorizer
	cluster    Cluster
}

// NewGuard returns the plugin for a cluster.
func NewGuard(cluster Cluster) *Guard {
	return &Guard{Handler: admission.NewHandler(admission.Create, admission.Update, admission.Delete), cluster: cluster}
}

// SetAuthorizer implements initializer.WantsAuthorizer.
func (g *Guard) SetAuthorizer(a authorizer.Authorizer) { g.authorizer = a }

// ValidateInitialization implements admission.InitializationValidator.
func (g *Guard) ValidateInitialization() error {
	if g.authorizer == nil {
		return errors.New(GuardName + " has no authorizer")
	}
	return nil
}

// accessChecks validate the data of each settings object.
var accessChecks = map[settingObject]func(data map[string]string) field.ErrorList{
	{name: authenticationSetting}: func(data map[string]string) field.ErrorList {
		_, errs := parseAuthentication(data)
		return errs
	},
	{name: authorizationSetting, secret: true}: func(data map[string]string) field.ErrorList {
		_, errs := parseAuthorization(data)
		return errs
	},
	{name: tokenWebhookSetting, secret: true}: checkTokenWebhook,
	{name: accountIssuerSetting}:              checkAccountIssuer,
	{name: revocationsSetting}:                checkRecord(pki.RevocationsKey, pki.ParseRevocations),
	{name: issued.Name}:                       checkRecord(issued.Key, issued.Parse),
}

// checkRecord returns the check of a ConfigMap with one key.
func checkRecord[T any](key string, parse func(string) (T, error)) func(map[string]string) field.ErrorList {
	return func(data map[string]string) field.ErrorList {
		errs := onlyKey(data, key)
		if _, err := parse(data[key]); err != nil {
			errs = append(errs, field.Invalid(field.NewPath("data").Key(key), field.OmitValueType{}, err.Error()))
		}
		return errs
	}
}

// dirRecordLabel marks the Secrets that record which objects the peers' auto-deploy directories have created (package autodeploy). With
// full permissions, peers delete the recorded objects that are no longer in any directory.
const dirRecordLabel = "shoal.io/folder"

// tokenOrRecord reports whether a request writes a join token or an auto-deploy record in kube-system. These Secrets have no fixed names.
// Deletions are not restricted, because they grant no access.
func tokenOrRecord(a admission.Attributes) (token, record bool) {
	for _, object := range []runtime.Object{a.GetObject(), a.GetOldObject()} {
		if secret, is := object.(*core.Secret); is && a.GetNamespace() == metav1.NamespaceSystem && a.GetOperation() != admission.Delete {
			token = token || secret.Type == core.SecretTypeBootstrapToken
			record = record || secret.Labels[dirRecordLabel] != ""
		}
	}
	return token, record
}

// releaseRecord reports whether a request writes the record of a release. Peers roll back and prune as the user whom a record names. Deleting a
// record only stops that.
func releaseRecord(a admission.Attributes) bool {
	objects := []runtime.Object{a.GetObject(), a.GetOldObject()}
	return a.GetOperation() != admission.Delete && slices.ContainsFunc(objects, func(o runtime.Object) bool {
		secret, is := o.(*core.Secret)
		return is && secret.Type == releaseapi.RecordType
	})
}

// Admit implements admission.MutationInterface. It stores only a hash of a join token, so that reading the Secret does not suffice to join.
func (g *Guard) Admit(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if token, _ := tokenOrRecord(a); token {
		if secret, is := a.GetObject().(*core.Secret); is {
			kube.Conceal(secret.Data)
		}
	}
	return nil
}

// Administration is the permission that defines an administrator: to impersonate all users.
func Administration(who user.Info) authorizer.Attributes {
	return authorizer.AttributesRecord{User: who, Verb: "impersonate", APIVersion: "v1", Resource: "users", ResourceRequest: true}
}

// mayComeIn refuses the change unless the user may impersonate all users.
func (g *Guard) mayComeIn(ctx context.Context, a admission.Attributes, what string) error {
	decision, _, err := g.authorizer.Authorize(ctx, Administration(a.GetUserInfo()))
	if decision != authorizer.DecisionAllow {
		return admission.NewForbidden(a, errors.Join(errors.New(what+", so changing it requires the permission to impersonate all users"), err))
	}
	return nil
}

// Validate implements admission.ValidationInterface.
func (g *Guard) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	if writesImageSpec(a) {
		return g.mayComeIn(ctx, a, "the registry writes this object when an image is pushed, and it gives access to the blobs that it lists")
	}
	switch token, record := tokenOrRecord(a); {
	case token && a.GetOperation() == admission.Create && g.cluster.Condemned():
		return admission.NewForbidden(a,
			errors.New("the cluster is rotating its keys after a peer was revoked: create a token when that is finished (`peer rotate` shows the "+
				"progress)"))
	case token:
		return g.mayComeIn(ctx, a, "it lets hosts join")
	case record:
		return g.mayComeIn(ctx, a, "peers delete the objects that it lists")
	case releaseRecord(a):
		return g.mayComeIn(ctx, a, "it records a release, and peers act as the user that it names")
	}
	resource := a.GetResource().GroupResource()
	secret := resource == core.Resource("secrets")
	name := a.GetName()
	if old, err := meta.Accessor(a.GetOldObject()); name == "" && err == nil {
		name = old.GetName() // a DeleteCollection request has no name
	}
	check, ours := accessChecks[settingObject{name: name, secret: secret}]
	if !ours || a.GetNamespace() != metav1.NamespaceSystem || !secret && resource != core.Resource("configmaps") {
		return nil
	}
	if err := g.mayComeIn(ctx, a, "it controls authentication or authorization"); err != nil {
		return err
	}
	var data map[string]string
	switch object := a.GetObject().(type) {
	case *core.ConfigMap:
		data = object.Data
		if len(object.BinaryData) > 0 {
			return apierrors.NewInvalid(core.Kind("ConfigMap"), a.GetName(),
				field.ErrorList{field.Forbidden(field.NewPath("binaryData"), "only text data is read here")})
		}
	case *core.Secret:
		data = texts(object.Data)
	default:
		return nil // a deletion needs no validation
	}
	if errs := check(data); len(errs) > 0 {
		return apierrors.NewInvalid(a.GetKind().GroupKind(), a.GetName(), errs)
	}
	return nil
}
