package access

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"k8s.io/apiserver/pkg/apis/apiserver"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	tokencache "k8s.io/apiserver/pkg/authentication/token/cache"
	tokenunion "k8s.io/apiserver/pkg/authentication/token/union"
	"k8s.io/apiserver/pkg/server/dynamiccertificates"
	"k8s.io/apiserver/plugin/pkg/authenticator/token/oidc"

	"shoal/peer/health/problems"
)

const (
	// tokenTrust is how long a verified token is believed before it is verified again, kube-apiserver's default.
	tokenTrust = 10 * time.Second
	// issuerTimeout bounds what a request with a token waits for the token's issuer.
	issuerTimeout = 10 * time.Second
	// firstAnswer is how long issuers that are new have to answer before they are put in force anyway.
	firstAnswer = 2 * time.Second
	// lastRequests is how long an issuer that is not named any more serves the requests that are with it.
	lastRequests = time.Minute
)

// issuers authenticates by the tokens of those OpenID providers that the cluster's AuthenticationConfiguration names.
type issuers struct {
	lifetime  context.Context
	server    string // this API server's name in metrics
	audiences authenticator.Audiences
	current   atomic.Pointer[issuerSet]
}

// issuerSet is one state of the configuration.
type issuerSet struct {
	all     []*issuer
	request authenticator.Request // nil if there is no issuer
}

// issuer is one provider, asked with upstream's code.
type issuer struct {
	settings apiserver.JWTAuthenticator
	tokens   oidc.AuthenticatorTokenWithHealthCheck
	end      context.CancelFunc
}

func newIssuers(lifetime context.Context, server string, audiences authenticator.Audiences) *issuers {
	i := &issuers{lifetime: lifetime, server: server, audiences: audiences}
	i.current.Store(&issuerSet{})
	return i
}

// AuthenticateRequest implements authenticator.Request.
func (i *issuers) AuthenticateRequest(req *http.Request) (*authenticator.Response, bool, error) {
	if request := i.current.Load().request; request != nil {
		return request.AuthenticateRequest(req)
	}
	return nil, false, nil
}

// set puts a configuration in force. Issuers whose settings stay the same keep the keys that they are known by.
func (i *issuers) set(data map[string]string) error {
	config, errs := parseAuthentication(data)
	if len(errs) > 0 {
		return errs.ToAggregate()
	}
	before, next := i.current.Load(), &issuerSet{}
	var tokens []authenticator.Token
	for _, settings := range config.JWT {
		at := slices.IndexFunc(before.all, func(old *issuer) bool { return reflect.DeepEqual(old.settings, settings) })
		if at >= 0 {
			next.all = append(next.all, before.all[at])
		} else {
			opened, err := i.open(settings)
			if err != nil {
				next.endOthers(before)
				return err
			}
			next.all = append(next.all, opened)
		}
		tokens = append(tokens, next.all[len(next.all)-1])
	}
	if len(tokens) > 0 {
		all := tokencache.New(authenticator.WrapAudienceAgnosticToken(i.audiences, tokenunion.NewFailOnError(tokens...)), true, tokenTrust, 0)
		next.request = byToken(all)
	}
	next.awaitAnswers(firstAnswer)
	i.current.Store(next)
	time.AfterFunc(lastRequests, func() { before.endOthers(next) })
	return nil
}

func (i *issuers) open(settings apiserver.JWTAuthenticator) (*issuer, error) {
	options := oidc.Options{
		JWTAuthenticator: settings, SupportedSigningAlgs: oidc.AllValidSigningAlgorithms(), DisallowedIssuers: []string{Issuer},
		APIServerID: i.server, Compiler: claimsCompiler(),
	}
	if settings.Issuer.CertificateAuthority != "" {
		ca, err := dynamiccertificates.NewStaticCAContent("issuer", []byte(settings.Issuer.CertificateAuthority))
		if err != nil {
			return nil, err
		}
		options.CAContentProvider = ca
	}
	ctx, end := context.WithCancel(i.lifetime)
	tokens, err := oidc.New(ctx, options)
	if err != nil {
		end()
		return nil, fmt.Errorf("issuer %s: %w", settings.Issuer.URL, err)
	}
	return &issuer{settings: settings, tokens: tokens, end: end}, nil
}

// problems are sentences about issuers that have not answered yet.
func (i *issuers) problems() []string {
	var found []string
	for _, one := range i.current.Load().all {
		if err := one.tokens.HealthCheck(); err != nil {
			found = append(found, problems.IssuerRefused.Say(err))
		}
	}
	return found
}

// names are the URLs of the issuers in force.
func (i *issuers) names() []string {
	var names []string
	for _, one := range i.current.Load().all {
		names = append(names, one.settings.Issuer.URL)
	}
	return names
}

// find returns the trusted issuer with a URL, or nil.
func (i *issuers) find(url string) *issuer {
	for _, one := range i.current.Load().all {
		if one.settings.Issuer.URL == url {
			return one
		}
	}
	return nil
}

// endOthers ends the issuers that are not in the other set too.
func (s *issuerSet) endOthers(other *issuerSet) {
	for _, one := range s.all {
		if !slices.Contains(other.all, one) {
			one.end()
		}
	}
}

// awaitAnswers waits until every issuer has answered, but no longer than patience.
func (s *issuerSet) awaitAnswers(timeout time.Duration) {
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if !slices.ContainsFunc(s.all, func(one *issuer) bool { return one.tokens.HealthCheck() != nil }) {
			return
		}
	}
}

// AuthenticateToken implements authenticator.Token. Tokens of other issuers are no error.
func (i *issuer) AuthenticateToken(ctx context.Context, token string) (*authenticator.Response, bool, error) {
	ctx, cancel := context.WithTimeout(ctx, issuerTimeout)
	defer cancel()
	response, ok, err := i.tokens.AuthenticateToken(ctx, token)
	if err == nil {
		return response, ok, nil
	}
	if away := i.tokens.HealthCheck(); away != nil {
		return nil, false, away // it names the issuer
	}
	return nil, false, fmt.Errorf("token of issuer %s: %w", i.settings.Issuer.URL, err)
}
