# What Ingresses of ingress-nginx do, by its documentation. Each case is an Ingress of class nginx for a.test, and what is asked there, in this order:
# a request, the status, and what must stand in the answer, or with ! must not. Backends answer with their Service's name, the request line and its headers.
#
#   annotations  without nginx.ingress.kubernetes.io/; t/ stands for Traefik's prefix
#   class        another class than nginx
#   paths        TYPE PATH SERVICE; without any: Prefix / web
#   tls          has a certificate
#   events       what must stand in the events of the Ingress; without any there must be none
#   settings     cluster settings
#   more         other objects, also in the short form of expandIngresses
#
# JUDGE is the address of the backend judge, on this host.

# Rewrite (examples/rewrite, annotations/#rewrite)
- name: captured groups are the new path
  annotations: {use-regex: "true", rewrite-target: /$2}
  paths: ["ImplementationSpecific /something(/|$)(.*) web"]
  asks:
    - [GET http://a.test/something, 200, "web GET / "]
    - [GET http://a.test/something/, 200, "web GET / "]
    - ["GET http://a.test/something/new?x=1", 200, "web GET /new?x=1 "]
    - [GET http://a.test/elsewhere, 404]
- name: a target without groups is all of the new path
  annotations: {rewrite-target: /}
  paths: [Prefix /app web]
  asks: [[GET http://a.test/app/deep, 200, "web GET / "]]
- name: a path that is its own target stays
  annotations: {rewrite-target: /}
  asks: [[GET http://a.test/app/deep, 200, "web GET /app/deep "]]
- name: a group followed by letters
  annotations: {rewrite-target: /v$1x/$2}
  paths: ["ImplementationSpecific /(\\d+)/(.*) web"]
  asks: [[GET http://a.test/12/b, 200, "web GET /v12x/b "]]
- name: a target elsewhere is a redirect
  annotations: {rewrite-target: "https://b.test/$1"}
  paths: ["ImplementationSpecific /(.*) web"]
  asks: [[GET http://a.test/old, 302, "Location: https://b.test/old"]]
- name: a target that nginx refuses is not carried out
  annotations: {rewrite-target: "/a b;}"}
  asks: [[GET http://a.test/x, 200, "web GET /x "]]
  events: [rewrite-target, characters that ingress-nginx rejects]
- name: the root of an application
  annotations: {app-root: /app1}
  asks:
    - [GET http://a.test/, 302, "Location: http://a.test/app1"]
    - [GET http://a.test/app1, 200, "web GET /app1 "]

# Regular expressions (ingress-path-matching)
- name: expressions fit the beginning, in any case of letters
  annotations: {use-regex: "true"}
  paths: ["ImplementationSpecific /foo/.* web"]
  asks:
    - [GET http://a.test/foo/bar, 200, "web GET /foo/bar "]
    - [GET http://a.test/FOO/bar, 200]
    - [GET http://a.test/x/foo/bar, 404]
- name: the longest path comes first, on all Ingresses of a host
  annotations: {rewrite-target: /$1}
  paths: ["ImplementationSpecific /foo/bar/(.+) web"]
  more: |
    {kind: Ingress, metadata: {name: other}, spec: {ingressClassName: nginx, rules: [{host: a.test, http: {paths: [
      {path: /foo/bar, pathType: Prefix, backend: {service: {name: api, port: {number: 8080}}}},
      {path: /foo/bar/, pathType: Prefix, backend: {service: {name: judge, port: {number: 80}}}}]}}]}}
  asks:
    - [GET http://a.test/foo/bar/1, 200, "web GET /1 "]
    - [GET http://a.test/foo/bar/, 200, "judge GET /foo/bar/ "]
    - [GET http://a.test/foo/bar, 200, "api GET /foo/bar "]
- name: an expression that is longer than the literal path gets its requests
  annotations: {use-regex: "true"}
  paths: [Prefix /foo/bar/bar web, "ImplementationSpecific /foo/bar/[A-Z0-9]{3} api"]
  asks: [[GET http://a.test/foo/bar/bar, 200, "api GET /foo/bar/bar "]]
- name: an expression that is not served closes what begins like it
  annotations: {use-regex: "true"}
  paths: ["ImplementationSpecific /app/(?!admin).* web", ImplementationSpecific /free api]
  asks:
    - [GET http://a.test/app/x, 503]
    - [GET http://a.test/free, 200, "api GET"]
  events: [returns 503 for every path that begins with /app/]
- name: without expressions a path is a beginning
  paths: [ImplementationSpecific /foo web]
  asks: [[GET http://a.test/foobar, 200, "web GET"], [GET http://a.test/Foo, 404]]

# Redirects (annotations/#permanent-redirect and following)
- name: permanent
  annotations: {permanent-redirect: "https://b.test/new"}
  asks: [[GET http://a.test/x, 301, "Location: https://b.test/new\n"]]
- name: permanent with a status
  annotations: {permanent-redirect: "https://b.test", permanent-redirect-code: "308"}
  asks: [[GET http://a.test/x, 308, "Location: https://b.test\n"]]
- name: permanent with the request's path
  annotations: {permanent-redirect: "https://b.test$request_uri"}
  asks: [["GET http://a.test/x?y=1", 301, "Location: https://b.test/x?y=1\n"]]
- name: temporary
  annotations: {temporal-redirect: "https://b.test"}
  asks: [[GET http://a.test/x, 302, "Location: https://b.test\n"]]
- name: temporary with a status
  annotations: {temporal-redirect: "https://b.test", temporal-redirect-code: "307"}
  asks: [[POST http://a.test/x, 307, "Location: https://b.test\n"]]
- name: temporary goes before permanent
  annotations: {temporal-redirect: "https://b.test", permanent-redirect: "https://c.test"}
  asks: [[GET http://a.test/x, 302, "Location: https://b.test\n"]]
- name: a redirect to no website
  annotations: {permanent-redirect: "ftp://b.test"}
  asks: [[GET http://a.test/x, 200, "web GET /x "]]
  events: [does not begin with http]
- name: where there is a certificate, HTTP leads to HTTPS
  tls: true
  asks:
    - ["GET http://a.test/x?y=1", 308, "Location: https://a.test/x?y=1\n"]
    - [GET https://a.test/x, 200, "web GET /x ", "> X-Forwarded-Proto: https"]
- name: ... but for the authority that asks for one
  tls: true
  paths: [Exact /.well-known/acme-challenge/token web, Prefix / api]
  asks: [[GET http://a.test/.well-known/acme-challenge/token, 200, web], [GET http://a.test/, 308]]
- name: ssl-redirect false
  tls: true
  annotations: {ssl-redirect: "false"}
  asks: [[GET http://a.test/x, 200, "web GET /x "]]
- name: without a certificate HTTP stays
  annotations: {ssl-redirect: "true"}
  asks: [[GET http://a.test/x, 200]]
- name: force-ssl-redirect needs none
  annotations: {force-ssl-redirect: "true"}
  asks: [[GET http://a.test/x, 308, "Location: https://a.test/x\n"]]
- name: from www
  annotations: {from-to-www-redirect: "true"}
  asks: [["GET http://www.a.test/x?y", 308, "Location: http://a.test/x?y\n"], [GET http://a.test/x, 200]]
- name: another Ingress for the other name keeps it
  annotations: {from-to-www-redirect: "true"}
  more: |
    {kind: Ingress, metadata: {name: other}, spec: {ingressClassName: nginx, rules: [{host: www.a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: api, port: {number: 8080}}}}]}}]}}
  asks: [[GET http://www.a.test/x, 200, "api GET"]]

# Bodies and time-outs (annotations/#custom-max-body-size, #custom-timeouts)
- name: a body that is too large
  annotations: {proxy-body-size: 1k}
  asks:
    - [POST http://a.test/ 1024, 200, "1024 bytes"]
    - [POST http://a.test/ 1025, 413]
    - [POST http://a.test/ 70000 chunked, 413]
- name: a size of 0 is any
  annotations: {proxy-body-size: "0"}
  asks: [[POST http://a.test/ 70000, 200, "70000 bytes"]]
- name: a size that nginx refuses
  annotations: {proxy-body-size: 8MB}
  asks: [[POST http://a.test/ 10, 200]]
  events: [is not a size such as 8m]
- name: a backend that says nothing for too long
  annotations: {proxy-read-timeout: "1", proxy-send-timeout: "60", proxy-connect-timeout: "5"}
  asks: [[GET http://a.test/slow/1500, 504], [GET http://a.test/slow/10, 200]]
- name: time-outs with a unit
  annotations: {proxy-read-timeout: 60s}
  asks: [[GET http://a.test/, 200]]
  events: [is not a number of seconds]

# Basic authentication (annotations/#authentication, examples/auth/basic)
- name: an htpasswd file with a byte order mark
  annotations: {auth-type: basic, auth-secret: saved}
  more: |
    kind: Secret
    metadata: {name: saved}
    data: {auth: 77u/YW5uYTokYXByMSRhYmNkZWZnaCRoOUZXZ1V6M245WXh5bEtMbFI1U1EvDQo=}
  asks: [["GET http://anna:secret@a.test/", 200], ["GET http://anna:wrong@a.test/", 401]]
- name: an htpasswd file with UTF-16
  annotations: {auth-type: basic, auth-secret: saved}
  more: |
    kind: Secret
    metadata: {name: saved}
    data: {auth: //5hAG4AbgBhADoAJABhAHAAcgAxACQAYQBiAGMAZABlAGYAZwBoACQAaAA5AEYAVwBnAFUAegAzAG4AOQBZAHgAeQBsAEsATABsAFIANQBTAFEALwANAAoA}
  asks: [["GET http://anna:secret@a.test/", 200], ["GET http://anna:wrong@a.test/", 401]]
- name: an htpasswd file with CR line ends
  annotations: {auth-type: basic, auth-secret: saved}
  more: |
    kind: Secret
    metadata: {name: saved}
    data: {auth: IyB1c2Vycw1hbm5hOiRhcHIxJGFiY2RlZmdoJGg5RldnVXozbjlZeHlsS0xsUjVTUS8N}
  asks: [["GET http://anna:secret@a.test/", 200], ["GET http://anna:wrong@a.test/", 401]]
- name: basic authentication
  annotations: {auth-type: basic, auth-secret: users, auth-realm: "Authentication Required - foo"}
  asks:
    - [GET http://a.test/, 401, 'Www-Authenticate: Basic realm="Authentication Required - foo"', "!web"]
    - ["GET http://anna:secret@a.test/", 200, "web GET", "!> Authorization"]
    - ["GET http://anna:secret@a.test/", 200]
    - ["GET http://anna:wrong@a.test/", 401]
    - ["GET http://bert:secret@a.test/", 401]
    - [GET http://a.test//x, 401]
- name: users as keys of the Secret
  annotations: {auth-type: basic, auth-secret: shop/map, auth-secret-type: auth-map}
  asks: [["GET http://bert:secret@a.test/", 200], ["GET http://anna:secret@a.test/", 401]]
- name: no such Secret
  annotations: {auth-type: basic, auth-secret: gone}
  asks: [["GET http://anna:secret@a.test/", 503, "!web"]]
  events: [all paths return 503, the Secret shop/gone does not exist]
- name: a Secret without users
  annotations: {auth-type: basic, auth-secret: map}
  asks: [[GET http://a.test/, 503]]
  events: [has no key auth]
- name: another namespace's Secret
  annotations: {auth-type: basic, auth-secret: bank/users}
  asks: [[GET http://a.test/, 503]]
  events: [is in another namespace]
- name: digest authentication is not served
  annotations: {auth-type: digest, auth-secret: users}
  asks: [[GET http://a.test/, 503]]
  events: ['"digest" is not supported']
- name: a password is not asked for over HTTP while the certificate is missing
  annotations: {auth-type: basic, auth-secret: users}
  more: |
    {kind: Ingress, metadata: {name: other, annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: users}}, spec: {tls: [{hosts: [b.test], secretName: absent}], rules: [{host: b.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: api, port: {number: 8080}}}}]}}]}}
  asks: [[GET http://b.test/x, 308, "Location: https://b.test/x\n"], [GET https://b.test/x, 401], [GET http://a.test/x, 401]]
  events: [no certificate for b.test]
- name: ... unless ssl-redirect is false
  tls: true
  annotations: {auth-type: basic, auth-secret: users, ssl-redirect: "false"}
  asks: [[GET http://a.test/x, 401]]
- name: half of it
  annotations: {auth-secret: users}
  asks: [[GET http://a.test/, 503]]
  events: [needs auth-type]
- name: a guarded path is not reached by HTTPS past its guard
  annotations: {auth-type: basic, auth-secret: users}
  paths: [Prefix /admin web]
  more: |
    {kind: Ingress, metadata: {name: other}, spec: {ingressClassName: nginx, tls: [{hosts: [a.test], secretName: cert}], rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]}}]}}
  asks:
    - [GET https://a.test/admin, 401]
    - [GET https://a.test//admin/x, 401]
    - [GET https://a.test/x/..//admin, 401]
    - [GET https://a.test/%2fadmin, 401]
    - [GET https://a.test/free, 200]
    - [GET http://a.test/admin, 308]

- name: of two Ingresses for a path the older has it
  annotations: {auth-type: basic, auth-secret: users}
  paths: [ImplementationSpecific /foo web]
  more: |
    {kind: Ingress, metadata: {name: other}, spec: {rules: [{host: a.test, http: {paths: [{path: /foo, pathType: Prefix, backend: {service: {name: api, port: {number: 8080}}}}]}}]}}
  asks: [[GET http://a.test/foo, 401]]
  events: [a.test/foo is served by Ingress shop/page]

# External authentication (annotations/#external-authentication, examples/auth/external-auth, examples/auth/oauth-external-auth)
- name: a Service judges requests
  annotations: {auth-url: "http://judge.shop.svc.cluster.local/ok", auth-response-headers: "X-User, X-Absent"}
  asks:
    - ["GET http://a.test/x | X-User: forged | X-Absent: forged | Cookie: a=b", 200, "web GET /x ", "> X-User: anna", "!forged", "Set-Cookie: seen=yes"]
- name: what it is told
  annotations: {auth-url: "http://judge.shop.svc.cluster.local/tells", auth-response-headers: X-Told, auth-method: POST}
  asks:
    - ["PUT http://a.test/x?y=1 | X-Original-URL: forged", 200, "> X-Told: POST http://a.test/x?y=1 PUT judge.shop.svc.cluster.local 127.0.0.1"]
- name: 401 and 403 are passed on
  annotations: {auth-url: "http://judge.shop.svc.cluster.local/status/403"}
  asks: [[GET http://a.test/, 403, "!web"]]
- name: 401 without a place to sign in
  annotations: {auth-url: "http://judge.shop.svc.cluster.local/status/401"}
  asks: [[GET http://a.test/, 401, "Www-Authenticate: Bearer", "!web"]]
- name: other answers let nobody in
  annotations: {auth-url: "http://judge.shop.svc.cluster.local/status/302"}
  asks: [[GET http://a.test/, 500, "!web"]]
- name: nobody who judges
  annotations: {auth-url: "http://gone.shop.svc.cluster.local/"}
  asks: [[GET http://a.test/, 503]]
  events: [there is no Service shop/gone]
- name: oauth2-proxy beside the page
  tls: true
  annotations: {auth-url: "https://$host/oauth2/auth", auth-signin: "https://$host/oauth2/start?rd=$escaped_request_uri"}
  more: |
    {kind: Ingress, metadata: {name: other}, spec: {ingressClassName: nginx, tls: [{hosts: [a.test], secretName: cert}], rules: [{host: a.test, http: {paths: [{path: /oauth2, pathType: Prefix, backend: {service: {name: judge, port: {number: 80}}}}]}}]}}
  asks:
    - ["GET https://a.test/x?y=1", 302, "Location: https://a.test/oauth2/start?rd=%2Fx%3Fy%3D1\n", "!web"]
    - ["GET https://a.test/x | Cookie: in=yes", 200, "web GET /x "]
    - ["GET https://a.test/oauth2/start", 200, "judge GET /oauth2/start "]
- name: where to return to is added
  annotations: {auth-url: "http://judge.shop.svc/status/401", auth-signin: "https://login.test/"}
  asks: [[GET http://a.test/x, 302, "Location: https://login.test/?rd=http://a.test%2Fx\n"]]
- name: ... under another name
  annotations: {auth-url: "http://judge.shop.svc/status/401", auth-signin: "https://login.test/?a=b", auth-signin-redirect-param: back}
  asks: [[GET http://a.test/x, 302, "Location: https://login.test/?a=b&back=http://a.test%2Fx\n"]]
- name: headers for who judges
  annotations: {auth-url: "http://judge.shop.svc/header", auth-proxy-set-headers: shop/headers, auth-response-headers: X-Told}
  asks: [[GET http://a.test/, 200, "> X-Told: DENY"]]
- name: a host that clients choose
  annotations: {auth-url: "http://auth.$host/"}
  asks: [[GET http://a.test/, 503]]
  events: [a variable in its host]
- name: this host itself is not asked
  annotations: {auth-url: "http://JUDGE/ok"}
  asks: [[GET http://a.test/, 500]]
- name: a place to sign in alone
  annotations: {auth-signin: "https://login.test/"}
  asks: [[GET http://a.test/, 503]]
  events: [need auth-url]

# Source ranges (annotations/#whitelist-source-range, #denylist-source-range)
- name: who is in a range comes in
  annotations: {whitelist-source-range: "10.0.0.0/24,127.0.0.1"}
  asks: [[GET http://a.test/, 200]]
- name: who is in none does not
  annotations: {whitelist-source-range: "10.0.0.0/24, 172.10.0.1"}
  asks: [["GET http://a.test/ | X-Forwarded-For: 10.0.0.1", 403]]
- name: by the newer name
  annotations: {allowlist-source-range: 10.0.0.0/24}
  asks: [[GET http://a.test/, 403]]
- name: denied ranges
  annotations: {denylist-source-range: 127.0.0.0/8}
  asks: [[GET http://a.test/, 403]]
- name: a range that nginx refuses
  annotations: {whitelist-source-range: 10.0.0.0/33}
  asks: [[GET http://a.test/, 503]]
  events: [neither an address nor a range]
- name: an empty range
  annotations: {whitelist-source-range: ""}
  asks: [[GET http://a.test/, 503]]
  events: [has no address]
- name: one of several guards is enough
  annotations: {satisfy: any, whitelist-source-range: 10.0.0.0/8, auth-type: basic, auth-secret: users}
  asks: [[GET http://a.test/, 401], ["GET http://anna:secret@a.test/", 200]]
- name: all guards are needed
  annotations: {whitelist-source-range: 10.0.0.0/8, auth-type: basic, auth-secret: users}
  asks: [["GET http://anna:secret@a.test/", 403]]

# CORS (annotations/#enable-cors)
- name: all websites, without credentials
  annotations: {enable-cors: "true"}
  asks:
    - ["OPTIONS http://a.test/ | Origin: https://b.test | Access-Control-Request-Method: PUT", 204, "Access-Control-Allow-Methods: GET, PUT, POST, DELETE, PATCH, OPTIONS",
       "Access-Control-Max-Age: 1728000", "!Access-Control-Allow-Credentials"]
    - ["GET http://a.test/ | Origin: https://b.test", 200, "Access-Control-Allow-Origin: https://b.test"]
- name: some websites, with credentials
  annotations: {enable-cors: "true", cors-allow-origin: "https://*.b.test:4443, http://c.test", cors-allow-methods: "PUT, GET", cors-allow-headers: X-App, cors-expose-headers: "*, X-More", cors-max-age: "600"}
  asks:
    - ["GET http://a.test/ | Origin: http://c.test", 200, "Access-Control-Allow-Origin: http://c.test", "Access-Control-Allow-Credentials: true"]
    - ["GET http://a.test/ | Origin: https://x.b.test:4443", 200, "Access-Control-Allow-Origin: https://x.b.test:4443"]
    - ["GET http://a.test/ | Origin: https://x.y.b.test:4443", 200, "!Access-Control-Allow-Origin"]
    - ["OPTIONS http://a.test/ | Origin: http://c.test | Access-Control-Request-Method: PUT", 204, "Access-Control-Allow-Headers: X-App", "Access-Control-Max-Age: 600"]
- name: browsers may ask before they sign in
  annotations: {enable-cors: "true", auth-type: basic, auth-secret: users}
  asks: [["OPTIONS http://a.test/ | Origin: https://b.test | Access-Control-Request-Method: PUT", 204], [GET http://a.test/, 401]]

# Sessions (annotations/#session-affinity, examples/affinity/cookie)
- name: a cookie
  annotations: {affinity: cookie}
  asks: [[GET http://a.test/, 200, "Set-Cookie: INGRESSCOOKIE=", "HttpOnly", "Path=/", "!Max-Age"]]
- name: a cookie as one wants it
  annotations: {affinity: cookie, affinity-mode: persistent, session-cookie-name: route, session-cookie-expires: "172800", session-cookie-max-age: "172800", session-cookie-path: /x,
    session-cookie-domain: a.test, session-cookie-samesite: Strict, session-cookie-secure: "true"}
  asks: [[GET http://a.test/, 200, "Set-Cookie: route=", Max-Age=172800, Path=/x, Domain=a.test, SameSite=Strict, Secure]]
- name: no other sessions
  annotations: {affinity: ip}
  asks: [[GET http://a.test/, 200, "!Set-Cookie"]]
  events: [is none of cookie]

# Canaries (annotations/#canary)
- name: a canary by weight
  annotations: {auth-type: basic, auth-secret: users}
  canary: {canary-weight: "100"}
  asks: [["GET http://anna:secret@a.test/", 200, "api GET"], [GET http://a.test/, 401]]
- name: a canary of another total
  canary: {canary-weight: "0", canary-weight-total: "1000"}
  asks: [[GET http://a.test/, 200, "web GET"]]
- name: a canary by header
  canary: {canary-by-header: X-Canary, canary-weight: "100"}
  asks:
    - ["GET http://a.test/ | X-Canary: always", 200, "api GET"]
    - ["GET http://a.test/ | X-Canary: never", 200, "web GET"]
    - ["GET http://a.test/ | X-Canary: other", 200, "api GET"]
- name: a canary by a header's value
  canary: {canary-by-header: X-Region, canary-by-header-value: eu}
  asks: [["GET http://a.test/ | X-Region: eu", 200, "api GET"], ["GET http://a.test/ | X-Region: always", 200, "web GET"]]
- name: a canary by a header's pattern
  canary: {canary-by-header: X-Region, canary-by-header-pattern: "eu|us"}
  asks: [["GET http://a.test/ | X-Region: eu-west", 200, "api GET"], ["GET http://a.test/ | X-Region: asia", 200, "web GET"]]
- name: a canary by cookie, after the header
  canary: {canary-by-header: X-Canary, canary-by-cookie: early}
  asks:
    - ["GET http://a.test/ | Cookie: a=b; early=always; c=d", 200, "api GET"]
    - ["GET http://a.test/ | Cookie: early=always | X-Canary: never", 200, "web GET"]
    - ["GET http://a.test/ | Cookie: notearly=always", 200, "web GET"]

# Backends (annotations/#backend-protocol, #custom-nginx-upstream-vhost, #x-forwarded-prefix-header, #custom-headers, #server-alias)
- name: a backend that speaks TLS
  annotations: {backend-protocol: HTTPS}
  paths: [Prefix / safe]
  asks: [[GET http://a.test/x, 200, "safe GET /x "]]
- name: ... and must prove who it is, by an authority that nobody has named
  annotations: {backend-protocol: HTTPS, proxy-ssl-verify: "on"}
  paths: [Prefix / safe]
  asks: [[GET http://a.test/x, 503]]
  events: [needs proxy-ssl-secret]
- name: gRPC
  annotations: {backend-protocol: GRPC}
  asks: [[GET http://a.test/x, 200, "web GET /x HTTP/2.0"]]
- name: FastCGI
  annotations: {backend-protocol: FCGI}
  asks: [[GET http://a.test/x, 503]]
  events: [FastCGI]
- name: another host for the backend
  annotations: {upstream-vhost: "$service_name.$namespace.svc.cluster.local"}
  asks: [[GET http://a.test/, 200, host=web.shop.svc.cluster.local]]
- name: the prefix that was taken away
  annotations: {rewrite-target: /$2, x-forwarded-prefix: /$1}
  paths: ["ImplementationSpecific /(api|web)/(.*) web"]
  asks: [[GET http://a.test/api/x, 200, "web GET /x ", "> X-Forwarded-Prefix: /api"]]
- name: headers for clients
  annotations: {custom-headers: shop/headers}
  asks: [[GET http://a.test/, 200, "X-Frame-Options: DENY"]]
- name: headers out of no ConfigMap
  annotations: {custom-headers: shop/gone}
  asks: [[GET http://a.test/, 503]]
  events: [the ConfigMap shop/gone does not exist]
- name: other names for a host
  annotations: {server-alias: "b.test, c.test"}
  asks: [[GET http://c.test/, 200, "web GET"]]

# Limits (annotations/#rate-limiting)
- name: requests per second
  annotations: {limit-rps: "1", limit-burst-multiplier: "2"}
  asks: [[GET http://a.test/, 200], [GET http://a.test/, 200], [GET http://a.test/, 200], [GET http://a.test/, 503, "!web"]]
- name: requests per minute
  annotations: {limit-rpm: "1", limit-burst-multiplier: "1"}
  asks: [[GET http://a.test/, 200], [GET http://a.test/, 200], [GET http://a.test/, 503]]
- name: clients without limits
  annotations: {limit-rpm: "1", limit-burst-multiplier: "0", limit-whitelist: 127.0.0.0/8}
  asks: [[GET http://a.test/, 200], [GET http://a.test/, 200]]
- name: a limit that nginx refuses
  annotations: {limit-connections: many}
  asks: [[GET http://a.test/, 503]]
  events: [is not a number]

# What is not served
- name: certificates of clients
  annotations: {auth-tls-secret: shop/ca, auth-tls-verify-depth: "1"}
  asks: [[GET http://a.test/, 503]]
  events: [client certificates need a Gateway]
- name: a firewall for applications
  annotations: {enable-modsecurity: "true"}
  asks: [[GET http://a.test/, 503]]
  events: [web application firewalls]
- name: snippets are named
  annotations: {configuration-snippet: "more_set_headers \"Request-Id: $req_id\";"}
  asks: [[GET http://a.test/, 200, "!\nRequest-Id"]]
  events: ["snippets are not supported: configuration-snippet"]
- name: a snippet that guards closes the page
  annotations: {server-snippet: "location /admin {\n  deny all;\n}"}
  asks: [[GET http://a.test/, 503]]
  events: [server-snippet restricts access (deny)]
- name: tuning needs nothing
  annotations: {proxy-buffer-size: 8k, proxy-buffering: "on", client-body-buffer-size: 1m, service-upstream: "true"}
  asks: [[GET http://a.test/, 200]]
- name: others are named
  annotations: {mirror-target: "https://b.test$request_uri", custom-http-errors: "404,415"}
  asks: [[GET http://a.test/, 200]]
  events: ["not supported: custom-http-errors, mirror-target"]
- name: a typing error in a guard
  annotations: {whitelist-source-ranges: 10.0.0.0/8}
  asks: [[GET http://a.test/, 503]]
  events: [looks like a misspelling of whitelist-source-range]
- name: a removed annotation
  annotations: {secure-backends: "true", lua-resty-waf: active}
  asks: [[GET http://a.test/, 200]]
  events: ["removed from ingress-nginx and ignored: lua-resty-waf, secure-backends"]
- name: a typing error that restricts nothing
  annotations: {cors-allow-origins: "*", block-colour: blue}
  asks: [[GET http://a.test/, 200]]
  events: ["did you mean cors-allow-origin?", block-colour is not an annotation]
- name: words in a snippet that are no directives
  annotations:
    configuration-snippet: |
      more_set_headers "X-Frame-Options: deny"; # deny all;
      add_header Content-Security-Policy 'sandbox allow-scripts; deny ';
      add_header X-Frame-Options deny; set $a ${host}deny;
  asks: [[GET http://a.test/, 200]]
  events: [snippets are not supported]
- name: a restriction inside a condition
  annotations: {configuration-snippet: "if ($http_user_agent ~* 'bot;') {return  403;}"}
  asks: [[GET http://a.test/, 503]]
  events: [restricts access (return 403)]
- name: a restriction after an open quote
  annotations: {configuration-snippet: "add_header A \"b;\ndeny all;"}
  asks: [[GET http://a.test/, 503]]
  events: [restricts access (deny)]
- name: auth-signin with best_http_host
  annotations: {auth-url: "http://judge.shop.svc/status/401", auth-signin: "https://login.test/start?rd=$scheme://$best_http_host$request_uri"}
  asks: [[GET http://a.test/x, 302, "Location: https://login.test/start?rd=http://a.test/x\n"]]
- name: auth-signin with a path
  annotations: {auth-url: "http://judge.shop.svc/status/401", auth-signin: "/oauth2/start?rd=$escaped_request_uri"}
  asks: [[GET http://a.test/x, 302, "Location: /oauth2/start?rd=%2Fx\n"]]
- name: an invalid auth-signin locks nobody out
  annotations: {auth-url: "http://judge.shop.svc/oauth2/auth", auth-signin: "https://$unknown/"}
  asks: [[GET http://a.test/, 401], ["GET http://a.test/ | Cookie: in=yes", 200]]
  events: ["AnnotationIgnored: auth-signin"]

# Defaults that need no annotation
- name: ACME challenge paths need no credentials
  annotations: {auth-type: basic, auth-secret: users, auth-url: "http://judge.shop.svc/status/401"}
  paths: [Exact /.well-known/acme-challenge/ToKen api, Prefix / web]
  asks:
    - [GET http://a.test/.well-known/acme-challenge/ToKen, 200, api]
    - [GET http://a.test/.well-known/acme-challenge/other, 401]
- name: ... but IP lists apply
  annotations: {whitelist-source-range: 10.0.0.0/8}
  paths: [Exact /.well-known/acme-challenge/token api]
  asks: [[GET http://a.test/.well-known/acme-challenge/token, 403]]
- name: request headers
  asks:
    - ["GET http://a.test/ | X-Scheme: https", 200, "> X-Request-Id: ", "> X-Scheme: http\n", "> X-Forwarded-Scheme: http\n"]
    - ["GET http://a.test/ | X-Request-ID: mine", 200, "> X-Request-Id: mine\n"]
- name: HSTS
  tls: true
  annotations: {ssl-redirect: "false"}
  asks: [[GET https://a.test/, 200, "Strict-Transport-Security: max-age=1"], [GET http://a.test/, 200, "!Strict-Transport"]]
- name: the default certificate opens HTTPS without a redirect
  settings: {default-certificate: cert}
  asks: [[GET https://a.test/, 200, "!Strict-Transport"], [GET http://a.test/, 200]]
- name: the authentication service learns the host
  annotations: {auth-url: "http://judge.shop.svc/outpost", auth-snippet: "proxy_set_header X-Forwarded-Host $http_host;"}
  asks: [["GET http://a.test/ | X-Forwarded-Host: b.test", 200]]
  events: ["snippets are not supported: auth-snippet"]
- name: CORS keeps the headers that the backend exposes
  annotations: {enable-cors: "true"}
  asks: [["GET http://a.test/ | Origin: https://b.test", 200, "Access-Control-Expose-Headers: Content-Disposition"]]
- name: ... unless they are configured
  annotations: {enable-cors: "true", cors-expose-headers: X-Mine}
  asks: [["GET http://a.test/ | Origin: https://b.test", 200, "Access-Control-Expose-Headers: X-Mine", "!Content-Disposition"]]
- name: a canary without pods gets nothing
  more: "ingress shop/canary a.test Prefix / idle n/canary: 'true', n/canary-weight: '100', n/canary-by-header: X-Canary"
  asks: [[GET http://a.test/, 200, web GET], ["GET http://a.test/ | X-Canary: always", 200, web GET]]
- name: ExternalName needs the setting
  paths: [Prefix / far]
  settings: {external-name-backends: bank}
  more: &far |
    {kind: Service, metadata: {name: far}, spec: {type: ExternalName, externalName: api.bank.svc.cluster.local}}
    ---
    {kind: Service, metadata: {name: api, namespace: bank}, spec: {ports: [{port: 80}]}}
  asks: [[GET http://a.test/, 503]]
  events: [add shop to the setting external-name-backends]
- name: ExternalName for a Service of another namespace
  paths: [Prefix / far]
  settings: {external-name-backends: shop}
  more: *far
  asks: [[GET http://a.test/, 200, api GET]]
