/** Chooses the proxy for a URL from HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY, which are read as curl reads them. */
import { BlockList, isIP } from 'node:net';
import { networkInterfaces } from 'node:os';

/** The request did not get past the proxy, so the server has not received it. */
export class ProxyError extends Error {
  readonly remedy: string;

  constructor(message: string, remedy = 'Check HTTPS_PROXY, HTTP_PROXY and NO_PROXY.') {
    super(message);
    this.remedy = remedy;
  }
}

/** @returns undefined for a direct connection @throws ProxyError if the variable names no HTTP proxy */
export function proxyFor(url: URL, environment: NodeJS.ProcessEnv = process.env): URL | undefined {
  const variable = (name: string): string => (environment[name.toLowerCase()] || environment[name] || '').trim();
  const isSecure = /^(https|wss):$/.test(url.protocol);
  const name = isSecure ? 'HTTPS_PROXY' : 'HTTP_PROXY';
  // Desktops export a SOCKS proxy in ALL_PROXY for the programs that support one.
  const value = variable(name) || variable('ALL_PROXY').replace(/^socks\w*:\/\/.*/i, '');
  if (value === '') return undefined;
  const [host, port] = [hostOf(url), url.port || (isSecure ? '443' : '80')];
  const exempt = variable('NO_PROXY')
    .toLowerCase()
    .split(/[\s,;]+/);
  if (exempt.some((entry) => matches(entry, host, port))) return undefined;
  const proxy = URL.parse(value.includes('://') ? value : `http://${value}`);
  // Commands must reach their own host. Only a local proxy can, and an empty NO_PROXY asks for that.
  const exemptsNothing = (environment.no_proxy ?? environment.NO_PROXY) === '';
  if (isThisMachine(host) && !(exemptsNothing && proxy !== null && isThisMachine(hostOf(proxy)))) return undefined;
  if (proxy !== null && /^https?:$/.test(proxy.protocol)) return proxy;
  throw new ProxyError(
    'the proxy is not an http:// or https:// URL',
    `Set ${name} to http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, and percent-encode the password.`,
  );
}

const hostOf = ({ hostname }: URL): string => hostname.replace(/^\[|\]$|\.$/g, '');

/** An entry is `*`, a network, or an address or domain with an optional port. A domain includes its subdomains. */
function matches(entry: string, host: string, port: string): boolean {
  if (entry === '*' || entry === host) return true;
  if (entry.includes('/')) return isInNetwork(host, entry);
  const [, name, onlyPort = port] = /^\*?\.?\[?(.+?)\]?\.?(?::(\d+))?$/.exec(entry) ?? [];
  return name !== undefined && onlyPort === port && (host === name || (!isIP(host) && host.endsWith(`.${name}`)));
}

function isInNetwork(host: string, cidr: string): boolean {
  const [, address = '', bits] = /^(.+)\/(\d+)$/.exec(cidr) ?? [];
  const version = isIP(host);
  if (version === 0 || isIP(address) !== version || Number(bits) > (version === 4 ? 32 : 128)) return false;
  const family = version === 4 ? 'ipv4' : 'ipv6';
  const network = new BlockList();
  network.addSubnet(address, Number(bits), family);
  return network.check(host, family);
}

function isThisMachine(host: string): boolean {
  if (!isIP(host)) return /(^|\.)localhost$/.test(host);
  if (/^(127\.|0\.0\.0\.0$|::1?$)/.test(host)) return true;
  try {
    return Object.values(networkInterfaces()).some((each) => each?.some(({ address }) => address === host));
  } catch {
    // A sandbox may forbid listing the interfaces.
    return false;
  }
}
