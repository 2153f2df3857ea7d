import type { IncomingMessage } from 'node:http';
import type { ListenerOptions } from '../../net/listener.ts';
import { addressOfRequest } from '../../net/request-address.ts';
import { HelioError } from '../../util/errors.ts';
import type { ApiOptions } from '../api/environment.ts';
import type { Visitor } from '../auth/visitor.ts';
import type { Cluster } from './cluster.ts';
import { readWord, signWord, type Word } from './proxied-request.ts';
import { handOnRequest, handOnSocket } from './proxy.ts';

/** Whoever comes to one host, and wants a run that another has, is led there; and whoever was led here is known. */
export class ClusterDoors {
  readonly #cluster: Cluster;
  /** The path of a request may be cut on its way: its word is about the whole one. */
  readonly #words = new WeakMap<IncomingMessage, { readonly word: Word | undefined }>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  readonly handedOn = (request: IncomingMessage): string | undefined => this.#wordOf(request)?.address;

  readonly introduced = (request: IncomingMessage): Visitor | undefined => this.#wordOf(request)?.visitor ?? undefined;

  readonly socketElsewhere: NonNullable<ListenerOptions['elsewhere']> = async (run) => {
    // This host does not know any more who has which run: without a word an island tries another address.
    if (this.#cluster.whyNotReady !== null) return async (_, socket) => void socket.destroy();
    const peer = await this.#cluster.whoHas(run);
    return peer && ((request, socket, head) => handOnSocket(request, socket, head, peer, this.#say(request, null)));
  };

  readonly requestElsewhere: NonNullable<ApiOptions['elsewhere']> = async (run) => {
    const peer = run === undefined ? this.#cluster.withRoom : await this.#cluster.whoHas(run);
    if (peer !== undefined)
      return (request, response, visitor) => handOnRequest(request, response, peer, this.#say(request, visitor));
    if (run === undefined || !this.#cluster.isMoving(run)) return undefined;
    return async () => {
      throw new HelioError(
        'HELIO-3005',
        `The run ${run} has no host at this moment: another one takes it within seconds.`,
        'Ask again then. If none does, each host has said why it cannot.',
      );
    };
  };

  #say(request: IncomingMessage, visitor: Visitor | null): string {
    return signWord(this.#cluster.key, request, { address: addressOfRequest(request), visitor });
  }

  #wordOf(request: IncomingMessage): Word | undefined {
    let known = this.#words.get(request);
    if (known === undefined) {
      known = { word: readWord(this.#cluster.key, request) };
      this.#words.set(request, known);
    }
    return known.word;
  }
}
