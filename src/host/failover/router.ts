import type { IncomingMessage, ServerResponse } from 'node:http';
import type { ListenerOptions } from '../../exchange/net/listener.ts';
import { addressOfRequest } from '../../exchange/net/request-address.ts';
import { HelioError } from '../../util/errors.ts';
import type { Visitor } from '../auth/visitor.ts';
import type { Cluster } from './cluster.ts';
import { type ProxyClaims, readProxyClaims, signProxyClaims } from './proxied-request.ts';
import { proxyRequest, proxySocket } from './proxy.ts';
import { strandedKey } from './stranded-runs.ts';

/** @param visitor the visitor authenticated on this host; if null, the run's owner authenticates the request */
export type RequestProxy = (
  request: IncomingMessage,
  response: ServerResponse,
  visitor: Visitor | null,
) => Promise<void>;

/** Routes requests to the host that owns the run, and verifies requests that other hosts have proxied here. */
export class ClusterRouter {
  readonly #cluster: Cluster;
  /** Cached per request, because routing may shorten the URL and the signature covers the original. */
  readonly #claims = new WeakMap<IncomingMessage, { readonly word: ProxyClaims | undefined }>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  readonly handedOn = (request: IncomingMessage): string | undefined => this.#claimsOf(request)?.address;

  readonly introduced = (request: IncomingMessage): Visitor | undefined =>
    this.#claimsOf(request)?.visitor ?? undefined;

  readonly socketElsewhere: NonNullable<ListenerOptions['elsewhere']> = async (run) => {
    // Ownership is unknown without the database. Close the socket so that the island tries another address.
    if (this.#cluster.whyNotReady !== null) return async (_, socket) => void socket.destroy();
    const peer = await this.#cluster.whoHas(run);
    if (peer === undefined) return undefined;
    const { stranded } = this.#cluster;
    const key = strandedKey(peer.host, run);
    return async (request, socket, head) => {
      await proxySocket(request, socket, head, peer, this.#sign(request, null)).catch((error: unknown) => {
        stranded.failed(key, performance.now());
        throw error;
      });
      stranded.reached(key);
    };
  };

  readonly requestElsewhere = async (run: string | undefined): Promise<RequestProxy | undefined> => {
    const peer = run === undefined ? this.#cluster.withRoom : await this.#cluster.whoHas(run);
    if (peer !== undefined)
      return (request, response, visitor) => proxyRequest(request, response, peer, this.#sign(request, visitor));
    if (run === undefined || !this.#cluster.isMoving(run)) return undefined;
    return async () => {
      throw new HelioError(
        'HELIO-3005',
        `The run ${run} has no host right now. Another host should take over within seconds.`,
        "Try again shortly. If no host takes over, each host's log gives the reason.",
      );
    };
  };

  /** A proxy to the host with this ID; undefined if it is down. */
  readonly toHost = (host: string): RequestProxy | undefined => {
    const peer = this.#cluster.peers.find((each) => each.host === host);
    return (
      peer && ((request, response, visitor) => proxyRequest(request, response, peer, this.#sign(request, visitor)))
    );
  };

  #sign(request: IncomingMessage, visitor: Visitor | null): string {
    return signProxyClaims(this.#cluster.key, request, { address: addressOfRequest(request), visitor });
  }

  #claimsOf(request: IncomingMessage): ProxyClaims | undefined {
    let known = this.#claims.get(request);
    if (known === undefined) {
      known = { word: readProxyClaims(this.#cluster.key, request) };
      this.#claims.set(request, known);
    }
    return known.word;
  }
}
