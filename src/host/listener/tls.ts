import { createHash, createPrivateKey, X509Certificate } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import path from 'node:path';
import { createSecureContext } from 'node:tls';
import { secretFile } from '../../coordinator/run-folder/run-secrets.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';

export interface TlsOptions {
  /** The `--tls` option: `self-signed`, or undefined. */
  readonly tls?: string | undefined;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
}

/** @property fingerprint SHA-256 in hex of a self-signed certificate */
export interface Tls {
  readonly cert: string;
  readonly key: string;
  readonly fingerprint: string | undefined;
}

/** Islands check the fingerprint. Local tools such as curl and Prometheus also check the name. */
const OWN_NAMES = [
  { type: 2, value: 'heliotrope' },
  { type: 2, value: 'localhost' },
  { type: 7, ip: '127.0.0.1' },
  { type: 7, ip: '::1' },
] as const;
const USES = [
  { name: 'basicConstraints', cA: false, critical: true },
  { name: 'keyUsage', digitalSignature: true, critical: true },
  { name: 'extKeyUsage', serverAuth: true },
] as const;

const TEN_YEARS_MS = 10 * 365 * 86_400_000;

/**
 * The certificate to serve: the given one, or a self-signed one that is stored with the run so that invitations stay
 * valid. Its key is stored with the run's secrets.
 * @throws HelioError HELIO-1006 if options conflict, HELIO-3001 if a file is not a valid certificate
 */
export async function tlsOf({ tls, tlsCert, tlsKey }: TlsOptions, folder: string): Promise<Tls | undefined> {
  if ((tlsCert === undefined) !== (tlsKey === undefined))
    throw new HelioError('HELIO-1006', '--tls-cert and --tls-key must be used together.', 'Give both, or neither.');
  if (tlsCert !== undefined && tlsKey !== undefined) {
    if (tls !== undefined)
      throw new HelioError('HELIO-1006', 'Both --tls and --tls-cert were given.', 'Give one of them.');
    return { ...readPair(tlsCert, tlsKey), fingerprint: undefined };
  }
  if (tls === undefined) return undefined;
  const [certFile, keyFile] = [path.join(folder, 'tls.cert.pem'), secretFile(folder, 'tls.key.pem')];
  if (!existsSync(certFile) || !existsSync(keyFile)) {
    const notAfterDate = new Date(Date.now() + TEN_YEARS_MS);
    // Imported lazily: the module is slow to load and rarely needed.
    const { generate } = await import('selfsigned');
    const made = await generate([{ name: 'commonName', value: 'heliotrope' }], {
      keyType: 'ec',
      // A client whose clock is behind must not find the certificate invalid.
      notBeforeDate: new Date(Date.now() - TEN_YEARS_MS),
      notAfterDate,
      extensions: [...USES, { name: 'subjectAltName', altNames: [...OWN_NAMES] }],
    });
    writeFileAtomic(keyFile, made.private, 0o600);
    writeFileAtomic(certFile, made.cert);
  }
  const pair = readPair(certFile, keyFile);
  const fingerprint = createHash('sha256').update(new X509Certificate(pair.cert).raw).digest('hex');
  return { ...pair, fingerprint };
}

function read(file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch (error) {
    throw explainSystemError(error, `read ${file}`);
  }
}

/** @throws HelioError HELIO-3001 if the certificate or key is unusable, or a file system error */
export function readPair(certFile: string, keyFile: string): { readonly cert: string; readonly key: string } {
  const [cert, key] = [read(certFile), read(keyFile)];
  try {
    const leaf = new X509Certificate(cert);
    if (Date.parse(leaf.validTo) < Date.now()) throw new Error(`it expired on ${leaf.validTo}`);
    if (!leaf.checkPrivateKey(createPrivateKey(key)))
      throw new Error(`the key in ${keyFile} belongs to another certificate`);
    createSecureContext({ cert, key });
    return { cert, key };
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    throw new HelioError(
      'HELIO-3001',
      `${certFile} is not a usable certificate (${why}).`,
      'Provide a valid certificate in PEM format.',
    );
  }
}

export const publishedCertificateFile = (folder: string): string => path.resolve(folder, 'tls.served.pem');

/** Stores the certificate in use for local commands, without its chain. An unchanged one needs no disk space. */
export function publishCertificate(folder: string, cert: string): void {
  const [file, leaf] = [publishedCertificateFile(folder), new X509Certificate(cert).toString()];
  if (!existsSync(file) || read(file) !== leaf) writeFileAtomic(file, leaf);
}

/** A warning if clients would refuse the certificate at all of these addresses (HOST:PORT). */
export function nameMismatchNotice(cert: string, addresses: readonly string[]): string | undefined {
  const leaf = new X509Certificate(cert);
  const hosts = addresses.map((address) => address.replace(/:\d+$/, '').replace(/^\[|\]$/g, ''));
  if (hosts.some((host) => (isIP(host) === 0 ? leaf.checkHost(host) : leaf.checkIP(host)) !== undefined))
    return undefined;
  const names = (leaf.subjectAltName ?? leaf.subject).replace(/DNS:|IP Address:/g, '');
  return `Links name ${hosts[0]}, but the certificate is for ${names}, so clients will refuse them. Give the certificate's name with --announce NAME:PORT.`;
}
