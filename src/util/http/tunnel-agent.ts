import type { ClientRequest } from 'node:http';
import type { AgentOptions } from 'node:https';
import type { Socket } from 'node:net';
import { checkServerIdentity, type PeerCertificate } from 'node:tls';
import { HttpsProxyAgent } from 'https-proxy-agent';
import { ProxyError } from './proxy-rules.ts';

const HANDSHAKE_TIMEOUT_MS = 20_000;

export type TunnelOptions = AgentOptions & { readonly signal?: AbortSignal | undefined };
type Target = Parameters<HttpsProxyAgent<string>['connect']>[1];

/**
 * Connects through a proxy with CONNECT. The library alone would wait forever for a silent proxy, and would present the
 * proxy's refusal as the server's response.
 */
export class TunnelAgent extends HttpsProxyAgent<string> {
  readonly #options: TunnelOptions;

  constructor(proxy: URL, options: TunnelOptions) {
    super(proxy, options as object);
    this.#options = options;
    // The library discards this option, by which Node closes idle connections.
    Object.assign(this.options, { timeout: options.timeout });
  }

  override async connect(request: ClientRequest & { readonly timeout?: number }, target: Target): Promise<Socket> {
    const { ca, localAddress, signal: canceled } = this.#options;
    const timeoutMs = Math.min(request.timeout || HANDSHAKE_TIMEOUT_MS, HANDSHAKE_TIMEOUT_MS);
    const timeout = new AbortController();
    const timer = setTimeout(() => timeout.abort(), timeoutMs);
    const signal = AbortSignal.any([timeout.signal, ...(canceled ? [canceled] : [])]);
    let status = 0;
    request.once('proxyConnect', ({ statusCode }: { readonly statusCode: number }) => {
      status = statusCode;
    });
    // For a target that is an IP address, the library would compare the certificate with the proxy's name.
    const identity = {
      checkServerIdentity: (_: string, peer: PeerCertificate) => checkServerIdentity(target.host!, peer),
    };
    const socket = await new HttpsProxyAgent(this.proxy, { ca, localAddress, signal } as object)
      .connect(request, { ...identity, ...target })
      .catch(({ message, code }: NodeJS.ErrnoException) => {
        const why = timeout.signal.aborted ? `no response within ${timeoutMs / 1000} s` : message || code;
        throw new ProxyError(`the proxy ${this.proxy.host} cannot be used: ${why}`);
      })
      .finally(() => clearTimeout(timer));
    if (status === 200) return socket;
    socket.destroy();
    throw proxyRefusal(this.proxy, status, Number(target.port));
  }
}

export function proxyRefusal(proxy: URL, status: number, port: number): ProxyError {
  const ports = port === 443 ? '' : ' Many proxies allow only port 443, on which the server could listen instead.';
  const remedies: Readonly<Record<number, string>> = {
    403: `Ask the proxy's administrator to allow the address, or list it in NO_PROXY.${ports}`,
    407: "Put the proxy's user and password into HTTPS_PROXY and HTTP_PROXY: http://USER:PASSWORD@HOST:PORT.",
  };
  return new ProxyError(
    `the proxy ${proxy.host} returned HTTP ${status}`,
    remedies[status] ?? 'Check that the server is running. If it is in the local network, list it in NO_PROXY.',
  );
}
