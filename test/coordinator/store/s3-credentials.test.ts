import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { s3Options } from '../../../src/coordinator/store/s3-blobs.ts';
import { S3Client } from '../../../src/coordinator/store/s3-client.ts';

/**
 * AWS's own credential library against one mock server on loopback, which plays S3, STS, the container endpoint and
 * IMDSv2. Field names follow the AWS API references of S3 (error responses) and STS (AssumeRoleWithWebIdentity).
 * Every endpoint variable points at the mock, so nothing here can reach a real metadata address.
 */

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-aws-'));
let server: Server;
let origin = '';
/** Key, region and session token of each request to the bucket. */
let signed: string[] = [];
let issued = 0;
let isIssuing = true;
/** The mock S3 refuses a request when this answers it. */
let refuse: (key: string, region: string, response: ServerResponse) => unknown;

const temporary = () => ({
  AccessKeyId: `TEMPORARY${++issued}`,
  SecretAccessKey: 'secret',
  Token: `session${issued}`,
  Expiration: new Date(Date.now() + 3_600_000).toISOString(),
});

async function answer(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
  const { url = '', headers } = request;
  const form = new URLSearchParams(await text(request));
  if (url.startsWith('/bucket')) {
    const [, key = '', region = ''] = /Credential=([^/]*)\/\d+\/([^/]+)/.exec(headers.authorization ?? '') ?? [];
    signed.push(`${key} ${region} ${headers['x-amz-security-token'] ?? ''}`.trim());
    return refuse(key, region, response) || response.end();
  }
  if (!isIssuing) return response.writeHead(403).end('{"Code":"AccessDenied","Message":"The role is gone"}');
  if (url === '/container' && headers.authorization === 'pod-token') return response.end(JSON.stringify(temporary()));
  if (url === '/latest/api/token') return response.end('imds-token');
  if (headers['x-aws-ec2-metadata-token'] === 'imds-token')
    return response.end(url.endsWith('/trainer') ? JSON.stringify({ Code: 'Success', ...temporary() }) : 'trainer');
  if (form.get('WebIdentityToken') !== 'service-account-token') return response.writeHead(403).end();
  const { Token: SessionToken, ...rest } = temporary();
  const fields = Object.entries({ SessionToken, ...rest }).map(([name, value]) => `<${name}>${value}</${name}>`);
  const action = form.get('Action');
  return response.end(
    `<${action}Response><${action}Result><Credentials>${fields.join('')}</Credentials></${action}Result></${action}Response>`,
  );
}

beforeAll(async () => {
  server = createServer(answer);
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
});
afterAll(() => {
  server.closeAllConnections();
  server.close();
  rmSync(folder, { recursive: true });
});
beforeEach(() => {
  [signed, issued, isIssuing, refuse] = [[], 0, true, () => false];
});
afterEach(() => {
  vi.unstubAllEnvs();
  vi.unstubAllGlobals();
  vi.useRealTimers();
});

function file(name: string, content: string): string {
  writeFileSync(path.join(folder, name), content);
  return path.join(folder, name);
}

function client(variables: Readonly<Record<string, string>>, forMs = 0): S3Client {
  for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) vi.stubEnv(name, undefined);
  const mocked = {
    AWS_CONFIG_FILE: file('empty', ''),
    AWS_SHARED_CREDENTIALS_FILE: file('empty', ''),
    AWS_ENDPOINT_URL: origin,
    AWS_EC2_METADATA_SERVICE_ENDPOINT: origin,
    AWS_EC2_METADATA_DISABLED: 'true',
  };
  for (const [name, value] of Object.entries({ ...mocked, ...variables })) vi.stubEnv(name, value);
  return new S3Client(s3Options('s3://bucket', { ...process.env }), { forMs });
}

const get = (from: S3Client) => from.request({ method: 'GET', at: '/key' });
const KEYS = { AWS_ACCESS_KEY_ID: 'STATIC', AWS_SECRET_ACCESS_KEY: 'secret' };
const profile = (name: string, key: string): string =>
  `[${name}]\naws_access_key_id = ${key}\naws_secret_access_key = secret\naws_session_token = of-${key}\n`;
const container = () => ({
  AWS_CONTAINER_CREDENTIALS_FULL_URI: `${origin}/container`,
  AWS_CONTAINER_AUTHORIZATION_TOKEN: 'pod-token',
});
const webIdentity = () => ({
  AWS_WEB_IDENTITY_TOKEN_FILE: file('token', 'service-account-token'),
  AWS_DEFAULT_REGION: 'us-east-1',
  AWS_ROLE_ARN: 'arn:aws:iam::123456789012:role/trainer',
});
const ROLES: readonly [string, () => Record<string, string>][] = [
  ['a container role', container],
  ['an instance role', () => ({ AWS_EC2_METADATA_DISABLED: 'false' })],
  ['a web identity', webIdentity],
];

describe('S3 credentials', () => {
  it('come from the environment first, with its session token', async () => {
    await get(client({ ...KEYS, AWS_SESSION_TOKEN: 'token', ...container() }));
    expect([signed, issued]).toEqual([['STATIC us-east-1 token'], 0]);
  });

  it('come from the default profile, or from the one that AWS_PROFILE names', async () => {
    const AWS_SHARED_CREDENTIALS_FILE = file('profiles', profile('default', 'HOME') + profile('work', 'WORK'));
    await get(client({ AWS_SHARED_CREDENTIALS_FILE }));
    await get(client({ AWS_SHARED_CREDENTIALS_FILE, AWS_PROFILE: 'work' }));
    expect(signed).toEqual(['HOME us-east-1 of-HOME', 'WORK us-east-1 of-WORK']);
  });

  it.each(ROLES)('come from %s, are reused, and are refreshed when they expire', async (_, variables) => {
    vi.useFakeTimers({ toFake: ['Date'] });
    const bucket = client(variables());
    await Promise.all([get(bucket), get(bucket)]);
    vi.setSystemTime(Date.now() + 2 * 3_600_000);
    await get(bucket);
    const [first, second] = ['TEMPORARY1 us-east-1 session1', 'TEMPORARY2 us-east-1 session2'];
    expect(signed).toEqual([first, first, second]);
  });

  it.each(['GET', 'HEAD'] as const)('are read again when a %s finds them expired', async (method) => {
    const bucket = client({ AWS_SHARED_CREDENTIALS_FILE: file(method, profile('default', 'OLD')) });
    await get(bucket);
    file(method, profile('default', 'NEW'));
    refuse = (key, _, response) => key === 'OLD' && response.writeHead(400).end('<Code>ExpiredToken</Code>');
    await bucket.request({ method, at: '/key' });
    expect(signed.map((line) => line.split(' ')[0])).toEqual(['OLD', 'OLD', 'NEW']);
  });

  it('that stay rejected are an error after one renewal', async () => {
    refuse = (_key, _, response) => response.writeHead(403).end('<Code>InvalidAccessKeyId</Code>');
    await expect(get(client(container(), 60_000))).rejects.toThrow('403 InvalidAccessKeyId');
    expect(signed).toHaveLength(2);
  });

  it('are retried when their service fails during a run', async () => {
    vi.useFakeTimers({ toFake: ['Date'] });
    const bucket = client(webIdentity(), 60_000);
    await get(bucket);
    vi.setSystemTime(Date.now() + 2 * 3_600_000);
    isIssuing = false;
    refuse = (key, _, response) => key === 'TEMPORARY1' && response.writeHead(400).end('<Code>ExpiredToken</Code>');
    await expect(bucket.request({ method: 'GET', at: '/key' }, { forMs: 0 })).rejects.toMatchObject({
      code: 'HELIO-3006',
      what: expect.stringContaining('its credentials could not be refreshed'),
    });
    const isWorthIt = (): boolean => {
      isIssuing = true;
      return true;
    };
    await bucket.request({ method: 'GET', at: '/key' }, { isWorthIt });
    expect(signed.at(-1)).toBe('TEMPORARY2 us-east-1 session2');
  });

  it('that are missing are an error at once, which lists the choices', async () => {
    const missing = { code: 'HELIO-1006', remedy: expect.stringMatching(/AWS_ACCESS_KEY_ID.*AWS_PROFILE.*role/) };
    await expect(get(client({}, 86_400_000))).rejects.toMatchObject(missing);
    await expect(client({}).requireCredentials()).rejects.toMatchObject(missing);
    expect(() => client({ AWS_ACCESS_KEY_ID: 'HALF' })).toThrow('AWS_SECRET_ACCESS_KEY is not set');
    expect(signed).toEqual([]);
  });
});

describe('the S3 region', () => {
  it('is AWS_REGION, or else AWS_DEFAULT_REGION', async () => {
    await get(client({ ...KEYS, AWS_DEFAULT_REGION: 'eu-north-1' }));
    await get(client({ ...KEYS, AWS_DEFAULT_REGION: 'eu-north-1', AWS_REGION: 'eu-west-1' }));
    expect(signed).toEqual(['STATIC eu-north-1', 'STATIC eu-west-1']);
    expect(() => s3Options('s3://bucket', { ...KEYS, AWS_REGION: 'Frankfurt/1' })).toThrow(
      'which is not a valid region',
    );
  });

  it('is named in the error when the bucket is in another region than the one that was set', async () => {
    refuse = (_key, _, response) => response.writeHead(301, { 'x-amz-bucket-region': 'ap-south-1' }).end();
    await expect(get(client({ ...KEYS, AWS_REGION: 'eu-west-1' }))).rejects.toMatchObject({
      code: 'HELIO-3006',
      remedy: expect.stringContaining('The bucket is in the region ap-south-1: set AWS_REGION=ap-south-1'),
    });
    expect(signed).toHaveLength(1);
  });

  it('is learned from an error document when none was set', async () => {
    const error = '<Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>';
    refuse = (_, region, response) => region !== 'garage' && response.writeHead(400).end(error);
    const bucket = client(KEYS);
    await bucket.request({ method: 'GET', at: '?uploads', accepts: [400] });
    await get(bucket);
    expect(signed).toEqual(['STATIC us-east-1', 'STATIC garage', 'STATIC garage']);
  });

  it.each([
    ['eu-central-1', ['s3.us-east-1.amazonaws.com', 's3.eu-central-1.amazonaws.com']],
    ['example.org/', ['s3.us-east-1.amazonaws.com']],
  ])('decides the host at Amazon, after a 301 that names %s', async (region, expected) => {
    const hosts: string[] = [];
    // Replaces fetch: nothing is sent.
    vi.stubGlobal('fetch', async ({ host }: URL) => {
      hosts.push(host);
      return new Response(null, { status: hosts.length === 1 ? 301 : 200, headers: { 'x-amz-bucket-region': region } });
    });
    await get(new S3Client(s3Options('s3://bucket', KEYS), { forMs: 0 })).catch(() => {});
    expect(hosts).toEqual(expected);
  });
});
