import { HOST_TIMEOUT_MS } from './failure-detector.ts';
import type { HostInfo, Peer } from './tables.ts';

/** Delay before comparing configurations, so that a killed host with this address is no longer listed as a peer. */
const SETTLED_MS = HOST_TIMEOUT_MS + 3_000;

/** Warns once if this host's configuration conflicts with a peer's. Hosts that join later run the same check. */
export class ConfigMismatchCheck {
  readonly #warn: (sentence: string) => void;
  readonly #sinceMs = performance.now();
  #hasWarned = false;
  /** Whether a peer has used a different blob store. Blobs that are missing here may be there. */
  isApart = false;

  constructor(say: (sentence: string) => void) {
    this.#warn = say;
  }

  look(own: HostInfo, peers: readonly Peer[]): void {
    this.isApart ||= peers.some((peer) => usesOtherBlobStore(own, peer));
    if (this.#hasWarned || own.addresses.length === 0 || performance.now() - this.#sinceMs < SETTLED_MS) return;
    this.#hasWarned = true;
    for (const sentence of configMismatches(own, peers)) this.#warn(sentence);
  }
}

/** Whether a peer uses a different blob store. Older versions do not report theirs. */
const usesOtherBlobStore = (own: Pick<HostInfo, 'blobs'>, { blobs }: Pick<HostInfo, 'blobs'>): boolean =>
  blobs !== undefined && blobs !== own.blobs;

/** Finds configuration mismatches that would otherwise surface only in a failover. @returns one warning each */
export function configMismatches(own: HostInfo, all: readonly Peer[]): readonly string[] {
  // A standby host has no listening address yet.
  const peers = all.filter(({ addresses }) => addresses.length > 0);
  const other = peers.find(({ fingerprint }) => (fingerprint === null) !== (own.fingerprint === null));
  const same = peers.find(({ addresses }) => own.addresses.every((address) => addresses.includes(address)));
  const elsewhere = all.find((peer) => usesOtherBlobStore(own, peer));
  const [here, there] = own.fingerprint === null ? ['not encrypted', 'are'] : ['encrypted', 'are not'];
  return [
    ...(other === undefined
      ? []
      : [
          `Connections to this host are ${here}, but those to ${other.name} ${there}, so an invitation from one host is not valid at the other. Give all hosts the same --tls, or give each a --tls-cert.`,
        ]),
    ...(elsewhere === undefined
      ? []
      : [
          `This host stores tensors in ${own.blobs}, but ${elsewhere.name} stores them in ${elsewhere.blobs}, so neither can take over the other's runs. Give all hosts the same --blobs.`,
        ]),
    ...(same === undefined
      ? []
      : [
          `This host and ${same.name} both advertise ${own.addresses.join(', ')}, so neither can reach the other's runs. Give each host its own address: --peer-address HOST:PORT.`,
        ]),
  ];
}
