// Configures oidc-provider for package oidcserver. Arguments: the issuer URL, and Options as JSON.
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { createServer } from "node:http";
import Provider from "oidc-provider";

const [issuer, encoded] = process.argv.slice(1);
const options = JSON.parse(encoded);
const accounts = new Map();

const provider = new Provider(issuer, {
  clients: options.clients,
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  cookies: { keys: [randomUUID()] },
  claims: { email: ["email", "email_verified"], profile: ["preferred_username"], ...(options.noGroupsScope ? {} : { groups: ["groups"] }) },
  conformIdTokenClaims: !options.claimsInIDToken,
  features: { devInteractions: { enabled: false }, jwtUserinfo: { enabled: true }, claimsParameter: { enabled: !options.claimsInIDToken } },
  pkce: { required: () => true },
  ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
  findAccount: (_, accountId) => ({ accountId, claims: () => accounts.get(accountId) }),
  renderError: (context, error) => { context.body = JSON.stringify(error); },
});
provider.proxy = true;

// The user logs in and consents to whatever the client has asked for.
async function interact(request, response) {
  const user = JSON.parse(request.headers["x-test-user"]);
  accounts.set(user.sub, user);
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: user.sub, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  grant.addOIDCClaims(Object.keys(JSON.parse(params.claims ?? "{}").id_token ?? {}));
  await provider.interactionFinished(request, response, { login: { accountId: user.sub }, consent: { grantId: await grant.save() } });
}

const serve = provider.callback();
const server = createServer((request, response) => (request.url.startsWith("/interaction/") ? interact : serve)(request, response));
server.listen(0, "127.0.0.1", () => console.log(`listening on 127.0.0.1:${server.address().port}`));
process.stdin.on("end", () => process.exit()).resume();
