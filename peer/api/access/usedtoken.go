package access

import (
	"context"
	"net/http"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/request/bearertoken"
	"k8s.io/apiserver/pkg/authentication/request/websocket"
)

// Upstream's authenticators remove a token from the request when they accept it. To check the token again later, the request's context gets a
// slot before the authentication, and the authentication fills it.

type usedTokenKey struct{}

// tokenUse is the slot. user is the token's own user, whomever the request impersonates.
type tokenUse struct{ token, user string }

func withUsedToken(ctx context.Context) context.Context {
	return context.WithValue(ctx, usedTokenKey{}, new(tokenUse))
}

// usedToken returns the token that authenticated a request, or the zero value.
func usedToken(ctx context.Context) tokenUse {
	if slot, ok := ctx.Value(usedTokenKey{}).(*tokenUse); ok {
		return *slot
	}
	return tokenUse{}
}

// RecordTokens wraps the API's filter chain, so that Control.Before learns which token authenticated a request.
func RecordTokens(chain http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if len(req.Header["Authorization"])+len(req.Header["Sec-Websocket-Protocol"]) > 0 {
			req = req.WithContext(withUsedToken(req.Context()))
		}
		chain.ServeHTTP(w, req)
	})
}

// authenticateAndRecord fills the slot. A request can carry a certificate and two tokens, and the one that counts is the one that was removed.
func authenticateAndRecord(next authenticator.Request, req *http.Request) (*authenticator.Response, bool, error) {
	slot, records := req.Context().Value(usedTokenKey{}).(*tokenUse)
	if !records {
		return next.AuthenticateRequest(req)
	}
	before := tokensOf(req)
	response, ok, err := next.AuthenticateRequest(req)
	switch after := tokensOf(req); {
	case before.bearer != after.bearer:
		slot.token = before.bearer
	case before.subprotocol != after.subprotocol:
		slot.token = before.subprotocol
	}
	if ok {
		slot.user = response.User.GetName()
	}
	return response, ok, err
}

// presentedTokens are those of the Authorization header and of the WebSocket subprotocols, where browsers send theirs.
type presentedTokens struct{ bearer, subprotocol string }

// tokensOf uses upstream's parsers, so that it cannot read a header differently than the authenticators do.
func tokensOf(req *http.Request) (tokens presentedTokens) {
	into := func(field *string) authenticator.TokenFunc {
		return func(_ context.Context, token string) (*authenticator.Response, bool, error) {
			*field = token
			return nil, false, nil
		}
	}
	// Both fail, because no token is accepted, and so leave the request as it is.
	_, _, _ = bearertoken.New(into(&tokens.bearer)).AuthenticateRequest(req)
	_, _, _ = websocket.NewProtocolAuthenticator(into(&tokens.subprotocol)).AuthenticateRequest(req)
	return tokens
}
