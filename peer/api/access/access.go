package access

import (
	"context"
	"crypto"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	apiaudit "k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/group"
	"k8s.io/apiserver/pkg/authentication/request/union"
	x509request "k8s.io/apiserver/pkg/authentication/request/x509"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"
	apiwarning "k8s.io/apiserver/pkg/warning"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"shoal/internal/order"
	"shoal/internal/warning"
	"shoal/peer/api/keys"
	"shoal/peer/api/loopback"
	"shoal/peer/health/problems"
)

// Control implements the cluster's configurable authentication and authorization, on top of the built-in mechanisms. The settings are
// objects in kube-system, so that kubectl can change them and RBAC protects them. Every peer watches them. After an invalid change, the
// last valid settings stay in effect.
type Control struct {
	config       Config
	certificates *certificates
	revoked      *revokedUsers
	open         *openRequests
	accounts     *AccountIssuer
	sessions     sessions
	issuers      *issuers
	webhook      *tokenWebhook
	authorizers  *Authorizers
	audit        audit

	mu       sync.Mutex
	problems map[settingObject]problems.Line
}

// Config is what Control needs from the API server.
type Config struct {
	Server    string // the name of the server in metrics
	Audiences authenticator.Audiences
	// ClientCA signs client certificates.
	ClientCA *keys.CA
	Accounts *AccountIssuer
	Keys     keys.Set
	// Builtin is the authenticator of the built-in mechanisms.
	Builtin authenticator.Request
	Cluster Cluster
	Logger  *slog.Logger
}

// New returns the authenticator of all requests. Its background work ends with ctx.
func New(ctx context.Context, config Config) *Control {
	byCertificate := x509request.NewDynamic(config.ClientCA.VerifyOptions, x509request.CommonNameUserConversion)
	c := &Control{
		config: config, accounts: config.Accounts, issuers: newIssuers(ctx, config.Server, config.Audiences),
		webhook: &tokenWebhook{audiences: config.Audiences}, open: newOpenRequests(ctx),
		problems: map[settingObject]problems.Line{}, certificates: newCertificates(group.NewAuthenticatedGroupAdder(byCertificate)),
	}
	// Remote authenticators come last, so that they see only the tokens that no local authenticator knows.
	c.revoked = newRevokedUsers(union.New(authenticator.RequestFunc(loopback.Authenticate),
		c.certificates, byToken(&c.sessions), config.Builtin, c.accounts, c.issuers, c.webhook), config.Cluster)
	c.sessions.revoked = c.revoked
	c.issuers.revoked = c.revoked
	c.sessions.setKeys(config.Keys)
	return c
}

// settingObject is a ConfigMap of kube-system, or a Secret if it may hold credentials.
type settingObject struct {
	secret bool
	name   string
}

// String names the object for messages.
func (o settingObject) String() string {
	kind := "ConfigMap"
	if o.secret {
		kind = "Secret"
	}
	return kind + " " + metav1.NamespaceSystem + "/" + o.name
}

// objects returns the watched objects, each with the function that applies its data. The data is nil if the object does not exist.
func (c *Control) objects() map[settingObject]func(data map[string]string) error {
	return map[settingObject]func(map[string]string) error{
		{name: revocationsSetting}:                 c.revoked.set,
		{name: accountIssuerSetting}:               c.accounts.set,
		{name: authenticationSetting}:              c.issuers.set,
		{name: tokenWebhookSetting, secret: true}:  c.webhook.set,
		{name: authorizationSetting, secret: true}: c.authorizers.set,
	}
}

// Follow applies the settings, and every change to them, until ctx ends.
func (c *Control) Follow(ctx context.Context, client kubernetes.Interface) {
	time.AfterFunc(revocationsTimeout, c.revoked.known)
	// Wait for the namespace: until it exists, it has no shard in which its objects could be watched.
	loopback.Persist(ctx, c.config.Logger, "load the authentication and authorization settings", func(ctx context.Context) error {
		_, err := loopback.Get(ctx, client.CoreV1().Namespaces().Get, metav1.NamespaceSystem)
		return err
	})
	for object, set := range c.objects() {
		go object.follow(ctx, client, func(data map[string]string) {
			err := set(data)
			c.open.closeRevoked()
			c.note(object, err)
			if err != nil {
				c.config.Logger.Error("a cluster setting is invalid; the previous value stays in effect", "object",
					object.String(), "error", err)
			}
		})
	}
}

func (c *Control) note(object settingObject, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.problems, object)
	if err != nil {
		c.problems[object] = problems.Access.Line(object, err)
	}
}

// Problems describes invalid settings and unreachable token issuers.
func (c *Control) Problems() []problems.Line {
	c.mu.Lock()
	defer c.mu.Unlock()
	lines := c.issuers.problems()
	for _, line := range c.problems {
		lines = append(lines, line)
	}
	order.By(lines, func(a, b *problems.Line) int { return strings.Compare(a.Text, b.Text) })
	return lines
}

// Issuers returns the URLs of the configured OpenID providers.
func (c *Control) Issuers() []string { return c.issuers.names() }

// Around combines the cluster's authorization webhooks with the built-in authorizer.
func (c *Control) Around(builtin authorizer.Authorizer, lists authorizer.RuleResolver) *Authorizers {
	c.authorizers = newAuthorizers(builtin, lists)
	return c.authorizers
}

// Audit returns an audit backend that logs request metadata to a file. In-process reads and health checks are left out.
func (c *Control) Audit(name string) (apiaudit.Backend, apiaudit.PolicyRuleEvaluator, error) {
	sink, policy, err := newAudit(name)
	if err == nil {
		c.audit = audit{sink, policy}
	}
	return sink, policy, err
}

// AccountKey returns the key that signs service account tokens.
func (c *Control) AccountKey() crypto.Signer { return c.accounts.signs() }

// SetKeys replaces the keys, and closes the long-running requests whose credentials depend on a key that is gone.
func (c *Control) SetKeys(next keys.Set) error {
	if err := c.accounts.setKeys(next); err != nil {
		return err
	}
	c.certificates.forget()
	c.sessions.setKeys(next)
	c.open.closeRevoked()
	return nil
}

// Before wraps the handler of authorized requests. It serves the discovery document of the service account issuer, and closes long-running
// requests when their access ends. The filter chain around it must be wrapped with RecordTokens.
func (c *Control) Before(isLong request.LongRunningRequestCheck, next http.Handler) http.Handler {
	return c.trackLongRunning(isLong, true, c.accounts.before(next))
}

// follow calls changed with the object's data, or nil if the object does not exist, and again after every change. The calls are sequential.
// It returns when ctx ends.
func (o settingObject) follow(ctx context.Context, client kubernetes.Interface, changed func(data map[string]string)) {
	only := func(options *metav1.ListOptions) {
		options.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, o.name).String()
	}
	informer := coreinformers.NewFilteredConfigMapInformer(client, metav1.NamespaceSystem, 0, cache.Indexers{}, only)
	if o.secret {
		informer = coreinformers.NewFilteredSecretInformer(client, metav1.NamespaceSystem, 0, cache.Indexers{}, only)
	}
	news := make(chan struct{}, 1)
	tell := func() {
		select {
		case news <- struct{}{}:
		default:
		}
	}
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { tell() }, UpdateFunc: func(any, any) { tell() }, DeleteFunc: func(any) { tell() },
	})
	if err != nil {
		return // fails only if the informer has stopped
	}
	go informer.RunWithContext(ctx)
	if !cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
		return
	}
	tell()
	for {
		select {
		case <-ctx.Done():
			return
		case <-news:
		}
		var data map[string]string
		if object, found, err := informer.GetStore().GetByKey(metav1.NamespaceSystem + "/" + o.name); err == nil && found {
			data = textOf(object)
		}
		changed(data)
	}
}

func textOf(object any) map[string]string {
	if configMap, ok := object.(*corev1.ConfigMap); ok {
		return configMap.Data
	}
	return texts(object.(*corev1.Secret).Data)
}

func texts(data map[string][]byte) map[string]string {
	all := make(map[string]string, len(data))
	for key, value := range data {
		all[key] = string(value)
	}
	return all
}

// AuthenticateRequest implements authenticator.Request. It adds the reason for a failed authentication as a warning, which kubectl prints,
// because upstream's response says only "Unauthorized".
func (c *Control) AuthenticateRequest(req *http.Request) (*authenticator.Response, bool, error) {
	response, ok, err := authenticateAndRecord(c.revoked, req)
	if err != nil && !errors.Is(err, context.Canceled) {
		apiwarning.AddWarning(req.Context(), "", warning.Failed.Textf("%s", strings.Join(strings.Fields(err.Error()), " ")))
	}
	return response, ok, err
}
