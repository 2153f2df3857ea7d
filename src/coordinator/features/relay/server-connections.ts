import { randomBytes } from 'node:crypto';
import { refusalError, refusalIn } from '../../../exchange/combinations/lookup.ts';
import { BandwidthMeter } from '../../../exchange/net/bandwidth-meter.ts';
import { messageLimit } from '../../../exchange/net/limits.ts';
import { manifestOf } from '../../../exchange/outer/fragments/fragments.ts';
import type { Packed } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { helloText, isSignedBy } from '../../../exchange/protocol/identity.ts';
import { readInvitation, revokedInvitation } from '../../../exchange/protocol/invitation.ts';
import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import { transferMetered } from '../../../exchange/protocol/metered.ts';
import { RefusedForNow } from '../../../exchange/protocol/refusal.ts';
import { RELAY_IS_BACK } from '../../../exchange/protocol/relay.ts';
import { agreedVersion } from '../../../exchange/protocol/versions.ts';
import { HelioError } from '../../../util/errors.ts';
import type { ControlMessage, Event } from '../../core/events.ts';
import { islandOf } from '../../core/membership/roster.ts';
import { relaySumName } from '../../core/merge/weights.ts';
import { entryOf } from '../../core/persistent-map.ts';
import type { KnownRelay, RunState } from '../../core/state.ts';
import type { EffectExecutor } from '../../server/effect-executor.ts';
import { OWN_VERSIONS } from '../../server/handshake.ts';
import type { ServerOptions } from '../../server/options.ts';
import type { Peer } from '../../server/peer.ts';
import type { Receipts } from '../../server/receipts.ts';
import { requireMemoryForWholeFragments } from '../../server/sliced-exchange.ts';
import { bandwidthChanged } from '../slow-links/adaptive-compression.ts';
import { RelaySums } from './server-sums.ts';

type Effects = Pick<EffectExecutor, 'inTurn' | 'fetch' | 'mostBehind'>;
type Greeting = IslandMessage & { readonly kind: 'relay' };

export interface RelaysContext {
  state(): RunState;
  take(event: Event): void;
  refuse(peer: Peer, error: unknown): void;
  peer(island: string): Peer | undefined;
  /** Exempts a peer's address from the limits on unauthenticated connections. */
  letIn(peer: Peer): void;
  /** Called when a relay disconnects, to save its traffic totals. */
  ended(name: string): void;
}

const MAX_RELAYS = 1_000;
/** Maximum attempts, with backoff, to send an island back to its relay after an outage, as it may be unreachable. */
const MAX_REDIRECTS = 3;
const REDIRECT_BACKOFF_MS = 30_000;
const FULL_S = 600;

interface Link {
  readonly name: string;
  readonly peer: Peer;
  readonly token: string;
  readonly islands: Set<Peer>;
  /** The invitation's ID. */
  readonly invitation: string;
  heardMs: number;
  heardBytes: number;
  /** Whether the relay was sent the model, and so gets every later merge. */
  hasModel: boolean;
  /** Whether the relay has confirmed receiving the model. Until then it rejects islands. */
  isReady: boolean;
}

/** An island's last relay, and how often the island has been sent back to it. */
interface LastRelay {
  readonly relay: string;
  readonly calls: number;
  readonly againMs: number;
}

/** Manages the connections of relays. Each relay is sent the model once for all its islands (`protocol/relay.ts`). */
export class Relays {
  readonly #options: ServerOptions;
  readonly #effects: Effects;
  readonly #context: RelaysContext;
  readonly #links = new Map<string, Link>();
  readonly sums: RelaySums;
  /** Each island's last relay, including those recorded by earlier coordinator processes. */
  readonly #lastRelays = new Map<string, LastRelay>();

  constructor(options: ServerOptions, effects: Effects, receipts: Receipts, context: RelaysContext) {
    this.#options = options;
    this.#effects = effects;
    this.#context = context;
    this.sums = new RelaySums(options, receipts, {
      arrived: (fragment) => {
        const { stage } = context.state().fragments[fragment]!;
        return stage.kind === 'summing' ? stage.arrived : undefined;
      },
      take: context.take,
      relay: (name) => this.#links.get(name)?.peer,
      sendAway: (peer, why) => {
        context.refuse(peer, why);
        this.forget(peer);
      },
    });
    for (const [island, { relay }] of options.earlierMachines ?? [])
      if (relay !== undefined) this.#lastRelays.set(island, { relay, calls: 0, againMs: 0 });
  }

  /** Relay connections, keyed by `relay:NAME`. */
  get connections(): ReadonlyMap<string, Peer> {
    return new Map([...this.#links.values()].map(({ name, peer }) => [relaySumName(name), peer]));
  }

  get list(): readonly { readonly relay: string; readonly islands: number }[] {
    return [...this.#links.values()].map(({ name, islands }) => ({ relay: name, islands: islands.size }));
  }

  isLink(peer: Peer): boolean {
    return this.#linkOf(peer) !== undefined;
  }

  #linkOf(peer: Peer): Link | undefined {
    const link = this.#links.get(peer.name ?? '');
    return link?.peer === peer ? link : undefined;
  }

  /** @throws HelioError HELIO-4003 if the run cannot use relays, 4004 for a second greeting, 4006 for version skew */
  greet(peer: Peer, greeting: Greeting): void {
    if (peer.stage !== 'unauthenticated')
      throw new HelioError('HELIO-4004', 'A relay sent its greeting twice.', 'Open one connection per relay.');
    peer.stage = 'checking';
    agreedVersion(OWN_VERSIONS, greeting, 'relay');
    const { job, settings } = this.#options;
    // Merges follow the settings.
    const refusal = refusalIn('relay', { ...job, outer: { ...job.outer, ...settings.outer } });
    if (refusal !== undefined) throw refusalError('HELIO-4003', refusal);
    const hasStatistics = this.#options.aggregation.fragments.some(({ tensors }) => tensors.at(-1)?.statistic);
    if (hasStatistics && greeting.statistics === undefined)
      throw new HelioError(
        'HELIO-4006',
        'The run merges running statistics (batch normalization), which this relay cannot sum.',
        'Install a newer Heliotrope on the relay.',
      );
    requireMemoryForWholeFragments(this.#options, 'relay');
    this.#authenticate(peer, greeting)
      .then((relay) => {
        if (peer.socket.readyState !== peer.socket.OPEN) return;
        if (relay !== undefined) this.#context.take({ kind: 'relay-came', relay });
        this.#begin(peer, greeting);
      })
      .catch((error: unknown) => this.#context.refuse(peer, error));
  }

  /** Authenticates a relay. @returns its record for the run's state; undefined if it is already known */
  async #authenticate(
    { nonce }: Peer,
    { name, key, signature, invitation }: Greeting,
  ): Promise<KnownRelay | undefined> {
    const { run, hostKey, nowS } = this.#options;
    const refused = (what: string, remedy: string): HelioError => new HelioError('HELIO-4003', what, remedy);
    if (!(await isSignedBy(key, helloText(nonce, run, name), signature)))
      throw refused(`The relay ${name} did not prove that it owns its key.`, 'Sign the challenge of this connection.');
    const knownKey = (): string | undefined => this.#context.state().relays?.find((each) => each.name === name)?.key;
    let relay: KnownRelay | undefined;
    if (knownKey() !== key) {
      const { id } = await readInvitation(invitation, hostKey, run, nowS());
      if (Object.hasOwn(this.#context.state().revoked ?? {}, id) || this.#options.isVoided?.(id))
        throw revokedInvitation();
      relay = { name, key, invitation: id };
    }
    const { islands, banned } = this.#context.state();
    const offence = entryOf(banned, key);
    if (offence !== undefined)
      throw new HelioError('HELIO-4005', `The relay ${name} was banned from this run: ${offence}`, 'Ask its host.');
    if ((knownKey() ?? islandOf(islands, name)?.key ?? key) !== key)
      throw refused(
        `The name ${name} belongs to another member of this run.`,
        'Start the relay with another --name, or with the --state folder of the relay that had this one.',
      );
    this.sums.requireRested(name);
    if (this.#links.size >= MAX_RELAYS)
      throw new RefusedForNow(
        `This run has reached its limit of ${MAX_RELAYS} relays.`,
        'Connect the islands to an existing relay.',
        FULL_S,
      );
    return relay;
  }

  #begin(peer: Peer, { name, protocol, oldest }: Greeting): void {
    const { run, settings, job, aggregation, hostKey, nowMs } = this.#options;
    const before = this.#links.get(name);
    if (before !== undefined) {
      this.forget(before.peer);
      before.peer.socket.terminate();
    }
    peer.stage = 'joined';
    peer.name = name;
    peer.limit = messageLimit(nowMs());
    const token = randomBytes(32).toString('base64url');
    peer.link = new BandwidthMeter(peer.socket, peer.wire, nowMs);
    peer.link.look(true);
    this.#links.set(name, {
      name,
      peer,
      token,
      islands: new Set(),
      invitation: this.#context.state().relays?.find((each) => each.name === name)?.invitation ?? '',
      heardMs: nowMs(),
      heardBytes: peer.wire.bytesRead,
      hasModel: false,
      isReady: false,
    });
    this.#context.letIn(peer);
    const { channel } = peer;
    const leaseS = settings.leaseMs / 1000;
    channel.send({
      kind: 'admitted',
      protocol: agreedVersion(OWN_VERSIONS, { protocol, oldest }, 'relay'),
      capabilities: [],
      run,
      leaseS,
    });
    channel.send({
      kind: 'welcome',
      run,
      job,
      manifest: manifestOf(aggregation.fragments),
      hostKey,
      data: { kind: 'private' },
      shard: { index: 0, count: 1 },
      fragments: aggregation.fragments.map(({ index }) => index),
      restore: null,
      beginnings: [],
    });
    // Queued between merges, so that later merges are sent after the model.
    this.#effects.inTurn(async () => {
      for (const [fragment, version] of (await aggregation.steps()).entries()) {
        const { payload } = await aggregation.whole(fragment);
        const content = { kind: 'global', fragment, version, runStep: 0 } as const;
        this.#transfer(peer, { content, payload, hash: await contentHash(payload) });
      }
      const link = this.#linkOf(peer);
      if (link === undefined) return;
      link.hasModel = true;
      channel.send({ kind: 'relaying', token });
    });
  }

  /** Sends islands back to their recovered relay, since each direct connection loads the site's slow link. */
  #redirectIslands(): void {
    const nowMs = this.#options.nowMs();
    // Islands are not sent back to a silent relay, which is probably why they connected directly.
    const silentMs = nowMs - this.#options.settings.leaseMs / 2;
    for (const [island, before] of this.#lastRelays) {
      const { relay, calls, againMs } = before;
      const link = this.#links.get(relay);
      if (calls === MAX_REDIRECTS || nowMs < againMs || link?.isReady !== true || link.heardMs < silentMs) continue;
      const peer = this.#context.peer(island);
      if (peer === undefined || peer.relay !== undefined) continue;
      this.#lastRelays.set(island, { relay, calls: calls + 1, againMs: nowMs + REDIRECT_BACKOFF_MS * 10 ** calls });
      peer.socket.close(RELAY_IS_BACK, 'its relay is back');
    }
  }

  /** Remembers the relay through which an island was admitted. */
  admitted({ name, relay }: Peer): void {
    if (name !== undefined && relay !== undefined) this.#lastRelays.set(name, { relay, calls: 0, againMs: 0 });
  }

  /** Marks a connection as opened by a relay for one of its islands. @throws HelioError HELIO-4013 for a wrong token */
  through(peer: Peer, token: string): void {
    const link = [...this.#links.values()].find((each) => each.token === token);
    if (link === undefined || peer.stage !== 'unauthenticated')
      throw new HelioError(
        'HELIO-4013',
        'This connection does not belong to a relay of this run.',
        'The island reconnects automatically.',
      );
    peer.relay = link.name;
    link.islands.add(peer);
    peer.socket.once('close', () => link.islands.delete(peer));
    this.#context.letIn(peer);
  }

  hear(peer: Peer, message: IslandMessage): void {
    const link = this.#linkOf(peer)!;
    link.heardMs = this.#options.nowMs();
    switch (message.kind) {
      case 'alive':
        return peer.channel.sendAtOnce({ kind: 'alive' });
      case 'ready':
        link.isReady = true;
        return;
      case 'fetch':
        return void this.#effects
          .fetch(peer, message.hash)
          .catch((error: unknown) => this.#context.refuse(peer, error));
      case 'unsummed':
        return this.sums.without(link.name, message);
      case 'leaving':
        return peer.socket.close(1000);
      default:
        throw new HelioError(
          'HELIO-4004',
          `A relay sent the island message ${message.kind}.`,
          'Only islands may send this message.',
        );
    }
  }

  /** Sends a merge result to every relay, before its islands are notified. */
  push(packed: Packed): void {
    for (const { peer, hasModel } of this.#links.values()) if (hasModel) this.#transfer(peer, packed);
  }

  #transfer(peer: Peer, packed: Packed): void {
    if (peer.channel.waitingBytes > this.#effects.mostBehind) return this.#overrun(peer);
    transferMetered(peer.channel, peer.link, packed).catch((error: unknown) => this.#context.refuse(peer, error));
  }

  /** Drops a relay that can never catch up. It is told why on reconnecting: a message now would wait in its backlog. */
  #overrun(peer: Peer): void {
    const name = peer.name!;
    this.sums.rest(name, `Merges arrive faster than the relay ${name} can download them.`);
    peer.socket.terminate();
    this.forget(peer);
  }

  tell(message: ControlMessage): void {
    for (const { peer } of this.#links.values()) peer.channel.send(message);
  }

  /** Drops every relay, whose copy of the model a rollback makes obsolete. They reconnect as after a crash. */
  disconnect(): void {
    for (const { peer } of [...this.#links.values()]) {
      peer.socket.terminate();
      this.forget(peer);
    }
  }

  /** Applies revoked invitations, bandwidth changes and timeouts to the relays. Call it regularly. */
  expire(): void {
    const nowMs = this.#options.nowMs();
    this.#redirectIslands();
    const { relays, revoked = {} } = this.#context.state();
    for (const link of this.#links.values()) {
      // A revoked invitation removes the relay from the run only if the host also removed its islands.
      if (Object.hasOwn(revoked, link.invitation) && relays?.some(({ name }) => name === link.name) !== true) {
        this.#context.refuse(link.peer, revokedInvitation());
        this.forget(link.peer);
        continue;
      }
      const known = relays?.find(({ name }) => name === link.name);
      const upBitsPerS = link.peer.link!.inBitsPerS;
      if (known !== undefined && bandwidthChanged(this.#options.settings, known, upBitsPerS))
        this.#context.take({ kind: 'relay-link', relay: link.name, upBitsPerS });
      const { bytesRead } = link.peer.wire;
      if (bytesRead !== link.heardBytes) [link.heardBytes, link.heardMs] = [bytesRead, nowMs];
      if (nowMs - link.heardMs > this.#options.settings.leaseMs) {
        link.peer.socket.terminate();
        this.forget(link.peer);
      }
    }
    this.sums.expire();
  }

  /** Drops a relay and its islands' connections. The islands reconnect by another route. */
  forget(peer: Peer): void {
    const link = this.#linkOf(peer);
    if (link === undefined) return;
    this.#context.ended(relaySumName(link.name));
    this.#links.delete(link.name);
    for (const island of link.islands) island.socket.terminate();
    this.sums.lose(link.name);
  }
}
