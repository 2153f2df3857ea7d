import { SILENT_MS } from './failure-detector.ts';
import type { Peer, Told } from './tables.ts';

/** By then a host that had this one's address, and was killed, is known to be gone. */
const SETTLED_MS = SILENT_MS + 3_000;

/** Looks once whether this host and the others fit together, and says what does not: whoever joins later does the same. */
export class Misfits {
  readonly #say: (sentence: string) => void;
  readonly #sinceMs = performance.now();
  #isSaid = false;
  /** Whether there was a host that keeps its runs' tensors elsewhere: what is missing here may be there. */
  isApart = false;

  constructor(say: (sentence: string) => void) {
    this.#say = say;
  }

  look(own: Told, peers: readonly Peer[]): void {
    this.isApart ||= peers.some((peer) => keepsElsewhere(own, peer));
    if (this.#isSaid || own.addresses.length === 0 || performance.now() - this.#sinceMs < SETTLED_MS) return;
    this.#isSaid = true;
    for (const sentence of misfits(own, peers)) this.#say(sentence);
  }
}

/** Whether a host keeps its runs' tensors where this one does not look for them. Older versions do not say. */
const keepsElsewhere = (own: Pick<Told, 'blobs'>, { blobs }: Pick<Told, 'blobs'>): boolean =>
  blobs !== undefined && blobs !== own.blobs;

/** What of this host and the others does not fit together: it would show only when one of them is gone. @returns a sentence for each */
export function misfits(own: Told, all: readonly Peer[]): readonly string[] {
  // One that stands by listens nowhere yet.
  const peers = all.filter(({ addresses }) => addresses.length > 0);
  const other = peers.find(({ fingerprint }) => (fingerprint === null) !== (own.fingerprint === null));
  const same = peers.find(({ addresses }) => own.addresses.every((address) => addresses.includes(address)));
  const elsewhere = all.find((peer) => keepsElsewhere(own, peer));
  const [here, there] = own.fingerprint === null ? ['not encrypted', 'are'] : ['encrypted', 'are not'];
  return [
    ...(other === undefined
      ? []
      : [
          `Connections to this host are ${here}, and those to ${other.name} ${there}: islands with a link of one do not get in at the other. Give all hosts the same --tls, or each a --tls-cert.`,
        ]),
    ...(elsewhere === undefined
      ? []
      : [
          `This host keeps its runs' tensors in ${own.blobs}, and ${elsewhere.name} in ${elsewhere.blobs}: neither can go on with a run of the other. Give all hosts the same --blobs.`,
        ]),
    ...(same === undefined
      ? []
      : [
          `This host and ${same.name} are both said to be reached at ${own.addresses.join(', ')}: neither finds the runs of the other. Give each an address of its own: --reached-at HOST:PORT.`,
        ]),
  ];
}
