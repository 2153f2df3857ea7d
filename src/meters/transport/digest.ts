import { createHash } from 'node:crypto';

/**
 * Responds to an HTTP digest challenge (RFC 7616 §3.4, `qop=auth`), as used by Shelly devices.
 *
 * @param challenge the `WWW-Authenticate` header
 * @param clientNonce a unique string
 * @param nonceCount number of requests that have used the server's nonce, including this one
 * @returns the `Authorization` header; undefined for an unsupported challenge
 */
export function digestAnswer(
  challenge: string,
  credentials: { readonly user: string; readonly password: string },
  method: string,
  path: string,
  clientNonce: string,
  nonceCount = 1,
): string | undefined {
  if (!/^digest /i.test(challenge)) return undefined;
  const field = (name: string): string | undefined => {
    const [, quoted, bare] = new RegExp(`[ ,]${name}=(?:"([^"]*)"|([^\\s,]+))`, 'i').exec(challenge) ?? [];
    return quoted ?? bare;
  };
  const realm = field('realm');
  const nonce = field('nonce');
  const algorithm = field('algorithm') ?? 'MD5';
  const name = { 'SHA-256': 'sha256', MD5: 'md5' }[algorithm.toUpperCase()];
  if (realm === undefined || nonce === undefined || name === undefined) return undefined;
  const hash = (text: string): string => createHash(name).update(text).digest('hex');
  const count = nonceCount.toString(16).padStart(8, '0');
  const secret = hash(`${credentials.user}:${realm}:${credentials.password}`);
  const response = hash(`${secret}:${nonce}:${count}:${clientNonce}:auth:${hash(`${method}:${path}`)}`);
  const opaque = field('opaque');
  return [
    `Digest username="${credentials.user}"`,
    `realm="${realm}"`,
    `nonce="${nonce}"`,
    `uri="${path}"`,
    `algorithm=${algorithm}`,
    `response="${response}"`,
    'qop=auth',
    `nc=${count}`,
    `cnonce="${clientNonce}"`,
    ...(opaque === undefined ? [] : [`opaque="${opaque}"`]),
  ].join(', ');
}
