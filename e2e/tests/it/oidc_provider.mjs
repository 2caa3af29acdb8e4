/**
 * Runs npm's oidc-provider on loopback, with one public client and a login form that takes any name.
 * Ann is in the group `tracing`, and everyone else in the group of their own name.
 * Arguments: the path of the package's entry point, and the port.
 */

import { createServer } from 'node:http';

const [entry, port] = process.argv.slice(2);
const { default: Provider } = await import(entry);
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{ client_id: 'vivace', token_endpoint_auth_method: 'none', redirect_uris: ['http://127.0.0.1/'] }],
  pkce: { required: () => true },
  claims: { openid: ['sub'], email: ['email'], groups: ['groups'] },
  conformIdTokenClaims: false,
  // The built-in pages load fonts from the internet.
  features: { devInteractions: { enabled: false } },
  renderError: (/** @type {{ body: unknown }} */ context, /** @type {object} */ error) => void (context.body = error),
  findAccount: (/** @type {unknown} */ _, /** @type {string} */ sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.com`, groups: sub === 'ann' ? ['tracing'] : [sub] }),
  }),
});
// The node starts later, on any port.
provider.Client.prototype.redirectUriAllowed = (/** @type {string} */ uri) => /^http:\/\/127\.0\.0\.1:\d+\/$/.test(uri);

const answer = provider.callback();
createServer(async (request, response) => {
  const { pathname, searchParams } = new URL(request.url ?? '', provider.issuer);
  if (!pathname.startsWith('/interaction/')) return answer(request, response);
  const accountId = searchParams.get('login');
  if (accountId === null) {
    return response.setHeader('content-type', 'text/html').end('<link rel=icon href=data:,><form>Login <input name=login></form>');
  }
  if (!accountId) return provider.interactionFinished(request, response, { error: 'access_denied' });
  const grant = new provider.Grant({ accountId, clientId: 'vivace' });
  grant.addOIDCScope('openid email groups');
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}).listen(Number(port), '127.0.0.1');
