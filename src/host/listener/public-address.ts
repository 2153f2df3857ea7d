import { HelioError } from '../../util/errors.ts';

/** How clients reach a listener, according to `--announce`. */
export interface PublicAddress {
  /** HOST:PORT, or HOST for the listener's own port. */
  readonly addresses: readonly string[];
  /** Whether a reverse proxy terminates TLS: links use `https`, although the listener does not. */
  readonly isBehindTlsProxy: boolean;
  /** The proxies that are trusted without `--trust-proxy`. */
  readonly proxies: readonly string[];
}

const LOOPBACK = ['127.0.0.1', '::1'];
const DEFAULT_PORTS: Readonly<Record<string, number>> = { https: 443, http: 80 };

/**
 * @param announced each as HOST, HOST:PORT, or a URL without a path
 * @param hasTls whether the listener itself terminates TLS
 * @throws HelioError HELIO-1006 if the schemes contradict each other or the listener
 */
export function publicAddressOf(announced: readonly string[], hasTls: boolean): PublicAddress {
  const parsed = announced.map((text) => {
    const [, scheme, host = text] = /^(https?):\/\/(.+?)\/?$/i.exec(text) ?? [];
    const stated = scheme?.toLowerCase();
    const address = stated === undefined || /:\d+$/.test(host) ? host : `${host}:${DEFAULT_PORTS[stated]}`;
    return { stated, address };
  });
  const states = (scheme: string): boolean => parsed.some(({ stated }) => stated === scheme);
  if (states('http') && (hasTls || states('https')))
    throw new HelioError(
      'HELIO-1006',
      `--announce names an http:// address, but ${hasTls ? 'this host uses TLS' : 'also an https:// address'}.`,
      hasTls ? 'Announce an https:// address, or add --tls none.' : 'Use one scheme for all addresses.',
    );
  const isOn443 = parsed.length > 0 && !states('http') && parsed.every(({ address }) => address.endsWith(':443'));
  return {
    addresses: parsed.map(({ address }) => address),
    isBehindTlsProxy: !hasTls && (states('https') || isOn443),
    // A proxy that was set up for the older form NAME:443 may pass on a client's forged X-Forwarded-For.
    proxies: !hasTls && states('https') ? LOOPBACK : [],
  };
}

/** An origin as browsers write it, without the scheme's default port. */
export const originOf = (address: string, secure: boolean): string =>
  secure ? `https://${address.replace(/:443$/, '')}` : `http://${address.replace(/:80$/, '')}`;
