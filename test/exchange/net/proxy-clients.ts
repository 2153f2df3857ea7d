/** Every kind of client reaches `school.invalid`, a name that only the given proxy resolves. */
import { createHash, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import type { AddressInfo, Server } from 'node:net';
import { text } from 'node:stream/consumers';
import { generate } from 'selfsigned';
import { afterEach, expect, it, onTestFinished, vi } from 'vitest';
import { Connection } from '../../../src/api/client/connection.ts';
import { fetchJson } from '../../../src/energy/sources/fetch-json.ts';
import { addressOfUrl, requestJson } from '../../../src/exchange/net/http-client.ts';
import { DataRequests } from '../../../src/island/node/transport/data-requests.ts';
import { fetchWithProxy } from '../../../src/util/http/fetch.ts';

export const PROXY_LOGIN = { user: 'pupil', password: 'p@ss' };

export async function listen(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  return (server.address() as AddressInfo).port;
}

export function useProxy(port: number, login = 'pupil:p%40ss@') {
  for (const name of ['http_proxy', 'https_proxy']) vi.stubEnv(name, `http://${login}127.0.0.1:${port}`);
  vi.stubEnv('no_proxy', 'other.invalid');
}

const echo: RequestListener = async (request, response) => {
  const { url, headers } = request;
  const body = await text(request);
  if (url === '/moved') response.writeHead(307, { location: '/new' });
  response.end(JSON.stringify({ url, body, leaked: headers['proxy-authorization'] }));
};

async function school(scheme: string) {
  if (scheme === 'http') return { url: `http://school.invalid:${await listen(createServer(echo))}/` };
  const { cert, private: key } = await generate([{ name: 'commonName', value: 'x' }], { keyType: 'ec' });
  const fingerprint = createHash('sha256').update(new X509Certificate(cert).raw).digest('hex');
  const port = await listen(createSecureServer({ cert, key }, echo));
  return { url: `https://school.invalid:${port}/#fingerprint=${fingerprint}`, fingerprint };
}

/** @param startProxy returns the port of a proxy that requires `PROXY_LOGIN` and forbids port 7420 */
export function testProxyClients(startProxy: () => Promise<number>) {
  afterEach(() => void vi.unstubAllEnvs());
  const get = (url: string) => new Connection({ url, retryS: 0 }).json({ method: 'GET', at: '/' });

  it.each(['http', 'https'])('carries tenants, providers and islands over %s', async (scheme) => {
    useProxy(await startProxy());
    const { url, fingerprint } = await school(scheme);
    const request = { method: 'POST', at: '/v1/x?a=1', body: { b: 'ö' }, remedy: '' } as const;
    const expected = { url: '/v1/x?a=1', body: '{"b":"ö"}' };
    expect(await new Connection({ url }).json(request)).toEqual(expected);
    const address = await addressOfUrl(url, '--market');
    for (let i = 0; i < 3; i++) expect(await requestJson(address, request)).toEqual(expected);
    const island = new DataRequests([{ url, fingerprint, localAddress: undefined }]);
    onTestFinished(() => island.close());
    expect(await (await island.post(request.at, {}, expected.body)).json()).toEqual(expected);
  });

  it('carries energy services and uploads', async () => {
    useProxy(await startProxy());
    const { url } = await school('http');
    const options = { timeoutMs: 600_000, nowMs: () => 0, form: new URLSearchParams({ a: 'b c' }) };
    expect(await fetchJson('grid', new URL(url), options)).toEqual({ url: '/', body: 'a=b+c' });
    const moved = await fetchWithProxy(`${url}moved`, { method: 'PUT', body: new Blob(['weights']) });
    expect(await moved.json()).toEqual({ url: '/new', body: 'weights' });
  });

  it('checks the certificate, also beside a pooled connection that trusts it', async () => {
    useProxy(await startProxy());
    const { url } = await school('https');
    await get(url);
    for (const other of [url.replace(/#.*/, ''), url.replace(/=.*/, `=${'0'.repeat(64)}`)])
      await expect(get(other)).rejects.toMatchObject({ code: 'HELIO-4003' });
  });

  it('tells tenants and providers how to trust an unknown CA', async () => {
    useProxy(await startProxy());
    const { origin } = new URL((await school('https')).url);
    const advice = { remedy: expect.stringContaining('NODE_EXTRA_CA_CERTS') };
    await expect(get(origin)).rejects.toMatchObject(advice);
    const address = await addressOfUrl(origin, '--market');
    await expect(requestJson(address, { method: 'GET', at: '/', remedy: '' })).rejects.toMatchObject(advice);
  });

  it.each(['http', 'https'])('explains a missing login for %s', async (scheme) => {
    useProxy(await startProxy(), '');
    await expect(get((await school(scheme)).url)).rejects.toMatchObject({
      what: expect.stringMatching(/the proxy 127\S+ returned HTTP 407/),
      remedy: expect.stringContaining('USER:PASSWORD'),
    });
  });

  it('explains a forbidden port without showing the password', async () => {
    useProxy(await startProxy());
    await expect(get('https://school.invalid:7420')).rejects.toMatchObject({
      what: expect.stringMatching(/the proxy 127\S+ returned HTTP 403/),
      remedy: expect.stringContaining('only port 443'),
    });
  });
}
