import { revokedInvitation } from '../../exchange/protocol/invitation.ts';
import { MAX_HELLO_BYTES } from '../../exchange/protocol/messages.ts';
import { RefusedForNow } from '../../exchange/protocol/refusal.ts';
import { holdsOutOwn } from '../../exchange/protocol/run-file/job.ts';
import { offersResult } from '../../exchange/protocol/run-file/publish.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { explainedStatus } from '../../exchange/protocol/status.ts';
import {
  agreedVersion,
  CAPABILITIES,
  OLDEST_PROTOCOL,
  PROTOCOL_VERSION,
  requireCurrentIsland,
} from '../../exchange/protocol/versions.ts';
import { HelioError } from '../../util/errors.ts';
import type { Event } from '../core/events.ts';
import { masksScores, suspensionOf, usesTaken } from '../core/faults/index.ts';
import { admission, requireMasking, requireOwnKey } from '../core/membership/admission.ts';
import { heartbeatTimeoutOf } from '../core/membership/heartbeats.ts';
import { islandOf } from '../core/membership/roster.ts';
import type { LocalFragmentState, RunState } from '../core/state.ts';
import { hashOf } from '../store/blobs.ts';
import { requireCapabilities } from './capabilities.ts';
import { JOIN_REQUEST_MS, type JoinRequest, JoinRequests } from './join-requests.ts';
import { NewNames } from './new-names.ts';
import type { ServerOptions } from './options.ts';
import type { Hello, Peer, Resume } from './peer.ts';
import { requireRunData } from './run-data.ts';
import { BaseOffers } from './served-base.ts';
import { isVerified } from './work-checks.ts';

export const OWN_VERSIONS = { protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL };

const RETRY_AFTER_S = 10;
/** Timeout for `resume`. The island must hash its parameters first, and may be in a step that takes minutes. */
const RESUME_TIMEOUT_MS = 600_000;
/** An island may first download the base from the Hub. This allows for 8 Mbit/s. */
const HUB_BYTES_PER_MS = 1_000;
/** An island that waits longer for the hash of the base is told so. */
const HASH_NOTICE_MS = 2_000;
const HASH_TIMEOUT_MS = 3_600_000;

export interface HandshakeContext {
  state(): RunState;
  /** Lets features refuse an island that is about to be admitted. */
  inspect(peer: Peer, hello: Hello, isVerified: boolean): void;
  /** Registers an admitted island, replacing any connection under the same name. */
  arrives(peer: Peer, heartbeatTimeoutMs: number): void;
  /** Whether `peer` is still its island's current connection, and has not been replaced by a newer one. */
  isThere(peer: Peer): boolean;
  take(event: Event): void;
  /** False if the peer's address has been refused too often. */
  mayAsk(peer: Peer): boolean;
  /** Extends the connection's timeout while it waits for the host's approval. */
  waits(peer: Peer, forMs: number): void;
  refuse(peer: Peer, error: unknown): void;
  failed(error: unknown): void;
}

/** Takes a connection from `hello` to joined: authenticates and admits the island, and compares its state. */
export class Handshake {
  readonly #options: ServerOptions;
  readonly #context: HandshakeContext;
  readonly #joinRequests: JoinRequests;
  /** Admitted islands that have not sent `resume`. Until then, no event is logged and no invitation use counted. */
  readonly #resuming = new Map<Peer, NodeJS.Timeout>();
  readonly #baseOffers: BaseOffers;
  readonly #newNames = new NewNames();

  constructor(options: ServerOptions, context: HandshakeContext) {
    this.#options = options;
    this.#context = context;
    this.#joinRequests = new JoinRequests(options.nowMs);
    this.#baseOffers = new BaseOffers(options);
  }

  get joinRequests(): readonly JoinRequest[] {
    return this.#joinRequests.list;
  }

  /** @throws HelioError HELIO-4004 for a second hello, HELIO-4006 without a common protocol version */
  greet(peer: Peer, hello: Hello): void {
    if (peer.stage !== 'unauthenticated')
      throw new HelioError('HELIO-4004', 'The island sent hello twice.', 'Open one connection per island.');
    if (!this.#isKnown(hello) && !this.#context.mayAsk(peer))
      throw new RefusedForNow(
        'Too many connections from this address were refused recently.',
        'The island retries automatically. Check what else at this address is trying to join.',
        RETRY_AFTER_S,
      );
    peer.stage = 'checking';
    requireCurrentIsland(hello.software);
    agreedVersion(OWN_VERSIONS, hello, 'island');
    this.#admission(peer, hello)
      .then((admitted) => {
        if (peer.socket.readyState !== peer.socket.OPEN) return;
        if (admitted.kind === 'admitted') {
          this.#requireFreeUse(hello, admitted.invitation);
          if (!this.#isKnown(hello)) this.#newNames.requireRoom(peer.address, this.#context.state());
          return this.#admit(peer, hello, admitted.invitation);
        }
        this.#askHost(peer, hello);
      })
      .catch((error: unknown) => this.#context.refuse(peer, error));
  }

  /**
   * Approves or declines a join request, or readmits a suspended island. Returns false if there is neither.
   * @throws HelioError HELIO-4003 if the name is ambiguous
   */
  answer(island: string, letIn: boolean, key?: string): boolean {
    const request = this.#joinRequests.take(island, key);
    if (request === undefined) {
      if (!letIn || suspensionOf(this.#context.state(), island) === undefined) return false;
      this.#context.take({ kind: 'readmitted', island });
      return true;
    }
    const { peer, hello } = request;
    if (!letIn) {
      this.#joinRequests.decline(request);
      this.#context.refuse(
        peer,
        new HelioError(
          'HELIO-4003',
          "The host declined this island's request to join.",
          'Ask the host for an invitation.',
        ),
      );
      return true;
    }
    // Check admission again: another island may have taken the name while this one awaited approval.
    this.#admission(peer, hello)
      .then(() => peer.socket.readyState === peer.socket.OPEN && this.#admit(peer, hello, approvalOf(hello)))
      .catch((error: unknown) => this.#context.refuse(peer, error));
    return true;
  }

  /** Handles an island's report of its local state. @throws HelioError HELIO-4004 for a second report */
  resume(peer: Peer, island: string, { run, holds, beginnings }: Resume): void {
    if (peer.stage !== 'admitted')
      throw new HelioError(
        'HELIO-4004',
        'The island sent resume twice.',
        'Install a released version of Heliotrope on the island; it sends resume once per connection.',
      );
    this.#clearResumeTimeout(peer);
    peer.stage = 'joined';
    peer.beginnings = beginnings;
    const { key, invitation, evaluates, masking, role } = peer;
    const known = islandOf(this.#context.state().islands, island);
    if (known === undefined) this.#newNames.add(peer.address, island);
    const follows = this.#options.settings.work && peer.capabilities.includes('ranges') ? 'ranges' : undefined;
    const joined = (held: readonly LocalFragmentState[]): void =>
      this.#context.take({
        kind: 'joined',
        island,
        key,
        invitation,
        evaluates,
        holds: held,
        atS: this.#options.nowS(),
        ...(masking === undefined ? {} : { masking }),
        ...(role === undefined ? {} : { role }),
        ...(follows === undefined ? {} : { follows }),
      });
    if (run !== this.#options.run || holds.length === 0) return joined([]);
    this.#compare(peer, holds)
      .then((held) => this.#context.isThere(peer) && joined(held))
      .catch((error: unknown) => this.#context.failed(error));
  }

  forget(peer: Peer): void {
    this.#joinRequests.forget(peer);
    this.#clearResumeTimeout(peer);
  }

  /** Whether the hello names a known island, which is exempt from the refusal limit of its address. */
  #isKnown({ island, key }: Hello): boolean {
    return islandOf(this.#context.state().islands, island)?.key === key;
  }

  #askHost(peer: Peer, hello: Hello): void {
    peer.stage = 'asking';
    const request = this.#joinRequests.add(peer, hello, (key) => {
      const expired = this.#joinRequests.takeKey(key);
      const what = "The host did not answer this island's request to join.";
      if (expired !== undefined)
        this.#context.refuse(
          expired.peer,
          new RefusedForNow(what, 'Ask the host for an invitation.', JOIN_REQUEST_MS / 1_000),
        );
    });
    this.#context.waits(peer, JOIN_REQUEST_MS + 1_000);
    const what = `Waiting for the host to approve ${hello.island}.`;
    peer.channel.send({ kind: 'standing', ...explainedStatus('waiting', 'host-is-asked', what) });
    this.#options.onJoinRequest(request);
  }

  /** Waits for the hash of the base here: as an effect, that wait would hold up the merges of other islands. */
  async #admission(peer: Peer, hello: Hello): ReturnType<typeof admission> {
    const admitted = await this.#authenticate(peer, hello);
    const hashing = admitted.kind === 'admitted' ? this.#baseOffers.hashing(hello.capabilities) : undefined;
    if (hashing === undefined) return admitted;
    const notice = setTimeout(() => {
      this.#context.waits(peer, HASH_TIMEOUT_MS);
      const what = 'The host is hashing the base model, which it does once.';
      peer.channel.send({ kind: 'standing', ...explainedStatus('waiting', 'host-hashes-base', what) });
    }, HASH_NOTICE_MS);
    await hashing;
    clearTimeout(notice);
    // Another island may have taken the name meanwhile.
    return this.#authenticate(peer, hello);
  }

  async #authenticate({ nonce }: Peer, hello: Hello): ReturnType<typeof admission> {
    const { run, hostKey, nowS, settings } = this.#options;
    if (settings.outer.secureAggregation !== undefined) {
      requireOwnKey(this.#context.state(), hello);
      await requireMasking(run, hello);
    }
    const context = { run, name: settings.open?.name, hostKey, nonce, nowS: nowS() };
    const admitted = await admission(context, () => this.#context.state(), hello);
    const invitation = admitted.kind === 'admitted' ? admitted.invitation : null;
    if (invitation !== null && this.#options.isVoided?.(invitation.id)) throw revokedInvitation();
    return admitted;
  }

  /** @throws RefusedForNow if handshakes in progress would use up the invitation */
  #requireFreeUse({ island, key }: Hello, invitation: Peer['invitation']): void {
    if (invitation === null) return;
    const { id, uses } = invitation;
    let taken = usesTaken(this.#context.state(), invitation, key);
    // The island's own earlier connection does not count as a use of the invitation; its key under another name does.
    const isOwn = (other: Peer): boolean => other.name === island && other.key === key;
    for (const other of this.#resuming.keys()) if (other.invitation?.id === id && !isOwn(other)) taken++;
    if (taken < uses) return;
    const what = `The invitation is for ${uses} islands, and the last of them are joining right now.`;
    throw new RefusedForNow(
      what,
      'The island retries automatically. Or ask the host for a new invitation: `heliotrope invite`.',
      RETRY_AFTER_S,
    );
  }

  #clearResumeTimeout(peer: Peer): void {
    clearTimeout(this.#resuming.get(peer));
    this.#resuming.delete(peer);
  }

  #expire(peer: Peer): void {
    const what = 'The island has not sent resume in time.';
    this.#context.refuse(peer, new RefusedForNow(what, 'The island reconnects automatically.', RETRY_AFTER_S));
  }

  /** Admits an authenticated island, which then reports its local state. */
  #admit(peer: Peer, hello: Hello, invitation: Peer['invitation']): void {
    const { run, settings, version, data, job, checks } = this.#options;
    const invitationId = invitation?.id ?? islandOf(this.#context.state().islands, hello.island)?.invitation ?? null;
    const mustCommit = isVerified(checks, hello.key, invitationId);
    if (peer.relay !== undefined && mustCommit)
      throw new HelioError(
        'HELIO-4013',
        `The work of ${hello.island} is verified by the host, which is not possible through a relay.`,
        'The island joins the run directly instead.',
      );
    this.#context.inspect(peer, hello, mustCommit);
    requireRunData(settings, hello);
    requireCapabilities(this.#options, hello);
    const heartbeatTimeoutMs = heartbeatTimeoutOf(hello.host, settings.leaseMs);
    const own: readonly string[] = CAPABILITIES.filter((name) => name !== 'result' || offersResult(job));
    peer.stage = 'admitted';
    peer.name = hello.island;
    peer.key = hello.key;
    // With private data, only islands that share the host's disk or hold out their own data can validate.
    const hasOwn = holdsOutOwn(job) && hello.capabilities.includes('holds-out');
    const loadsOwnData = runKindOf(job).name === 'external';
    const hasHeldOut = data !== undefined || loadsOwnData || hasOwn || hello.capabilities.includes('files');
    const isOff = runKindOf(job).name === 'built-in' && settings.evaluation.parts === 0;
    const isExposed = masksScores(settings) && !hello.capabilities.includes('masked-scores');
    peer.evaluates = hello.evaluates && hasHeldOut && !isOff && !isExposed;
    peer.masking = settings.outer.secureAggregation === undefined ? undefined : hello.masking;
    const { host, engine, threads, place, publicProfile } = hello;
    const through = peer.relay === undefined ? {} : { relay: peer.relay };
    peer.machine = { host, device: engine.device, threads, ...(place === undefined ? {} : { place }), ...through };
    if (publicProfile !== undefined) peer.machine = { ...peer.machine, publicProfile };
    if (peer.role !== undefined) peer.machine = { ...peer.machine, role: peer.role };
    peer.upBitsPerS = hello.upBitsPerS;
    peer.invitation = invitation;
    peer.capabilities = hello.capabilities.filter((name) => own.includes(name));
    peer.channel.agree(peer.capabilities);
    peer.isOtherVersion = hello.software !== `heliotrope ${version}`;
    this.#context.arrives(peer, heartbeatTimeoutMs);
    const base = this.#baseOffers.for(peer.capabilities);
    const { resumeMs = RESUME_TIMEOUT_MS + (base?.hub === undefined ? 0 : base.bytes / HUB_BYTES_PER_MS) } =
      this.#options;
    this.#resuming.set(peer, setTimeout(() => this.#expire(peer), resumeMs).unref());
    const previews = peer.capabilities.includes('preview') && (job.model.base !== undefined || job.dpo !== undefined);
    peer.channel.send({
      kind: 'admitted',
      protocol: agreedVersion(OWN_VERSIONS, hello, 'island'),
      capabilities: [...peer.capabilities],
      run,
      leaseS: heartbeatTimeoutMs / 1000,
      ...(previews ? { preview: { job, role: peer.role, base } } : {}),
    });
  }

  /** Compares an island's fragments by hash: after a restore from backup, a version may hold other parameters. */
  async #compare(peer: Peer, holds: Resume['holds']): Promise<readonly LocalFragmentState[]> {
    const { aggregation } = this.#options;
    // A new island holds nothing, and hashing a large model takes long.
    const compared = aggregation.fragments.slice(0, holds.length);
    const own = await Promise.all(compared.map((_, fragment) => aggregation.digest(fragment)));
    return holds.map(({ hash, ...held }, fragment) => {
      const expected = own[fragment];
      if (expected === undefined || expected.version !== held.newest || expected.hash === hash) return held;
      const what = `Fragment ${fragment} differs from the coordinator's at version ${held.newest}. It is downloaded again, and the work on it is dropped.`;
      peer.channel.send({ kind: 'standing', ...explainedStatus('joining', 'model-differs', what) });
      return { ...held, round: 0 };
    });
  }
}

/** An approved island gets an invitation of its own, by which the host can remove it. */
const approvalOf = ({ island, key }: Hello): Peer['invitation'] => ({
  id: `ok-${hashOf(Buffer.from(`${island} ${key}`)).slice(0, 11)}`,
  uses: 1,
});

/** Checks the protocol version before the schema, so that version skew is not reported as a malformed hello. */
export function requireVersion(text: string): void {
  if (text.length > MAX_HELLO_BYTES) return;
  let hello: Readonly<Record<string, unknown>>;
  try {
    hello = (JSON.parse(text) ?? {}) as Readonly<Record<string, unknown>>;
  } catch {
    return;
  }
  const { kind, protocol, oldest } = hello;
  if (kind !== 'hello' || typeof protocol !== 'number') return;
  agreedVersion(OWN_VERSIONS, { protocol, oldest: typeof oldest === 'number' ? oldest : protocol }, 'island');
}
