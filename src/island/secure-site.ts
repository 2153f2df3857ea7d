import { siteWeight, weightInMerge } from '../outer/merge.ts';
import type { DifferentialPrivacy, OuterSettings } from '../outer/settings.ts';
import { epsilonOf } from '../privacy/differential/accountant.ts';
import { contextOf, type SumContext } from '../privacy/secure-sum/committee.ts';
import { type MaskingKeys, newMaskingKeys } from '../privacy/secure-sum/keys.ts';
import type { Hiding } from '../privacy/secure-sum/masked.ts';
import { holdsTogether } from '../privacy/secure-sum/ring.ts';
import { maskingOf, sharesOf } from '../privacy/secure-sum/site.ts';
import { base64url, fromBase64, type Identity, isSignedBy, updateText } from '../protocol/identity.ts';
import type { CoordinatorMessage, IslandMessage } from '../protocol/messages.ts';
import {
  ANSWER_PART_BYTES,
  type Contributor,
  countHiding,
  MAX_COMPLETE_SITES,
  type MaskingKey,
  maskingKeyText,
  type Sum,
  unmaskText,
  witnessText,
} from '../protocol/secure-sum.ts';
import { HelioError } from '../util/errors.ts';

/** What of a contribution its weight is made of. */
interface Work {
  readonly fragment: number;
  readonly round: number;
  readonly steps: number;
  readonly tokens: number;
  /** Hashes of all that it was given to train on. */
  readonly model: string;
}

/** A sum that this island was asked for: only of such does it sign a list or give shares. */
interface KnownSum {
  readonly session: string;
  /** Its hash. */
  readonly about: string;
  readonly own: MaskingKeys;
  readonly me: number;
  readonly context: SumContext;
  /** Of a question's numbers, which are the same in every sum. */
  readonly isWhole: boolean;
  /** What is added up, once this island has heard of it. */
  list?: string;
}

/** The run as this island has joined it, and who hosts it. */
export interface SecureRun {
  readonly run: string;
  readonly hostKey: string;
  readonly outer: Pick<OuterSettings, 'innerSteps' | 'secureAggregation'>;
}

export interface Masked {
  readonly hiding: Hiding;
  /** All but the hash of what is handed in. */
  readonly shares: Omit<IslandMessage & { readonly kind: 'shares' }, 'hash'>;
}

type Asked = CoordinatorMessage & { readonly kind: 'witness' | 'unmask' };
type Answer = IslandMessage & { readonly kind: 'witnessed' | 'unmasked' };

const MOST_GENUINE = 4_096;

/** How much less than a full round of its own a site may weigh: tokens of prompts and padding do not count. */
const LEAST_WEIGHT = 1 / 1_024;

const random = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));

/**
 * An island's part in secure sums: it hides what it hands in, and as a witness or a member of a committee helps to take masks off. It trusts the coordinator with
 * neither: it looks at who takes part, and of no round of anybody's work does it help to open a second sum, as the difference of two would show one update.
 */
export class SecureSite {
  readonly #name: string;
  readonly #identity: Identity;
  #keys: MaskingKeys = newMaskingKeys(random);
  /** Until it was asked with the newest: the coordinator may not have heard of them yet. */
  #before: MaskingKeys | undefined;
  readonly #sums = new Map<number, KnownSum>();
  /** Of each fragment and island the newest round that it helped to open. */
  readonly #opened = new Map<string, number>();
  /** Whose numbers were in the sum of a question that it helped to open. */
  #answering: string | undefined;
  /** That it has handed in since it was started. */
  readonly #rounds = new Set<number>();
  /** Signatures that were right, so many at most. */
  readonly #genuine = new Set<string>();

  constructor(name: string, identity: Identity) {
    this.#name = name;
    this.#identity = identity;
  }

  async maskingKey(run: string): Promise<MaskingKey> {
    const masking = this.#keys.public;
    return { masking, signature: await this.#identity.sign(maskingKeyText(run, this.#name, masking)) };
  }

  /** After each sum: whoever gets hold of this island later, or has kept all that was sent, cannot take off the masks of before. */
  renewMaskingKey(run: string): Promise<MaskingKey> {
    this.#before = this.#keys;
    this.#keys = newMaskingKeys(random);
    this.#sums.clear();
    return this.maskingKey(run);
  }

  /** @throws HelioError HELIO-4011 when fewer take part than the run says, one of them is none, or this island would weigh nothing */
  async mask(run: string, outer: OuterSettings, version: number, sum: Sum, work: Work): Promise<Masked> {
    const { secureAggregation, differentialPrivacy } = outer;
    const { committee, ...rule } = secureAggregation!;
    const { minSites } = rule;
    await this.#requireSites(run, sum, minSites, committee === 'all' ? MAX_COMPLETE_SITES : Number.POSITIVE_INFINITY);
    const me = sum.sites.findIndex(({ key }) => key === this.#identity.publicKey);
    const own = [this.#keys, this.#before].find((keys) => keys?.public === sum.sites[me]?.masking);
    if (own === undefined) throw untrusted('asked for an update under masks without this island among its sites');
    const { fragment, round, steps, tokens, model } = work;
    if (round <= this.#openedOf(fragment, this.#identity.publicKey))
      throw untrusted('asked once more for work that it has added up');
    const weight = weightInMerge(outer, { island: this.#name, tokens, steps });
    // A smaller weight would be rounded away, and leave those who have more in the open.
    if (weight > 0 && (weight / steps) * outer.innerSteps < LEAST_WEIGHT * sum.wholeWeight)
      throw untrusted(`gave a full round the weight ${sum.wholeWeight}, beside which this island's would be nothing`);
    // Beside those who count for next to nothing, its update would be the mean. With noise all count alike, and so do those who are picked by weight.
    const least = siteWeight(outer, this.#name) / 8;
    const hiding = sum.sites.filter(({ island }) => siteWeight(outer, island) >= least).length;
    if (hiding < minSites && differentialPrivacy === undefined && outer.sampling?.by !== 'weight')
      throw untrusted(`lets this island count for so much that ${hiding - 1} others hide its update`);
    if (differentialPrivacy !== undefined) this.#spend(differentialPrivacy, round);
    const context = contextOf(run, fragment, version, sum, committee);
    const { masks, commitments, sealed } = maskingOf(own, me, context, { round, model }, random);
    if (own === this.#keys) this.#before = undefined;
    const { session } = sum;
    // Asked for once more, it is the same sum, of which it may have heard what is in it.
    const about = base64url(context.hash);
    if (this.#sums.get(fragment)?.about !== about)
      this.#sums.set(fragment, {
        session,
        about,
        own,
        me,
        context,
        isWhole: secureAggregation!.whole === true,
      });
    return {
      hiding: {
        masks,
        weight: Math.min(1, weight / sum.wholeWeight),
        rule: { secureAggregation: rule, differentialPrivacy },
        sites: sum.sites.length,
        seed: random(32),
        clipScale: sum.clipScale,
      },
      shares: {
        kind: 'shares',
        fragment,
        session,
        commitments: base64url(commitments),
        sealed: sealed.map(base64url),
      },
    };
  }

  /** The newest round of an island's work that it helped to open. */
  #openedOf(fragment: number, key: string): number {
    return this.#opened.get(`${fragment} ${key}`) ?? 0;
  }

  /** Each round that it hands in may be opened, and says something of its data. */
  #spend(rule: DifferentialPrivacy, round: number): void {
    this.#rounds.add(round);
    if (epsilonOf(rule, this.#rounds.size) <= rule.epsilon) return;
    throw untrusted(`asked for update ${this.#rounds.size}, with which more than ε ${rule.epsilon} would be spent`);
  }

  async #requireSites(run: string, { sites }: Sum, minSites: number, mostSites: number): Promise<void> {
    // A masking key that comes twice would take off the masks that others have with it.
    const different = Math.min(...(['key', 'masking'] as const).map((of) => new Set(sites.map((s) => s[of])).size));
    if (different < Math.max(minSites, sites.length))
      throw untrusted(
        `asked for an update to add it up with those of ${different - 1} other islands, and the run says at least ${minSites - 1}`,
      );
    if (sites.length > mostSites)
      throw untrusted(`asked ${sites.length} islands, of which ${mostSites} at most can hold shares, as all are to`);
    for (const { island, key, masking, signature } of sites) {
      const known = `${island} ${key} ${masking} ${signature}`;
      if (this.#genuine.has(known)) continue;
      if (!(await isSignedBy(key, maskingKeyText(run, island, masking), signature)))
        throw untrusted(`named a masking key of ${island} that ${island} has not signed`);
      if (this.#genuine.size >= MOST_GENUINE) this.#genuine.clear();
      this.#genuine.add(known);
    }
  }

  /**
   * As a witness: of what is added up there is one list, and none of the work in it was in another sum.
   *
   * @returns undefined for a sum that it does not know, as before it was started anew, and for work that it has helped to open before
   * @throws HelioError HELIO-4011 when the coordinator asks for what would show a single update
   */
  async witness(run: SecureRun, asked: Asked & { readonly kind: 'witness' }): Promise<Answer | undefined> {
    const { fragment, session, contributors } = asked;
    if ((await this.#accept(run, asked)) === undefined) return undefined;
    const signature = await this.#identity.sign(witnessText(run.run, fragment, session, contributors));
    return { kind: 'witnessed', fragment, session, signature };
  }

  /**
   * As a member of a committee.
   *
   * @returns its answer, in parts; nothing where {@link witness} says nothing either, or where too few others have trained
   * @throws HelioError HELIO-4011 when the coordinator asks for what would show a single update
   */
  async unmask(run: SecureRun, asked: Asked & { readonly kind: 'unmask' }): Promise<readonly Answer[]> {
    const { fragment, session, contributors } = asked;
    const sum = await this.#accept(run, asked);
    if (sum === undefined) return [];
    const { context, own, me } = sum;
    await requireWitnesses(run.run, context, asked);
    if (!(await hideOneAnother(run, context, asked))) return [];
    // Once: another question may have come meanwhile.
    if (this.#sums.get(fragment) !== sum) return [];
    this.#sums.delete(fragment);
    const sealed = contributors.map((who) => ({ ...who, sealed: fromBase64(who.sealed) }));
    const shares = sharesOf(own, me, context, sealed);
    if (shares === undefined) return [];
    if (sum.isWhole) this.#answering = sitesIn(contributors.map(({ site }) => context.sites[site]!.key));
    return Array.from({ length: Math.ceil(shares.length / ANSWER_PART_BYTES) }, (_, part) => ({
      kind: 'unmasked',
      fragment,
      session,
      shares: base64url(shares.subarray(ANSWER_PART_BYTES * part, ANSWER_PART_BYTES * (part + 1))),
    }));
  }

  /** Keeps to the first list that it hears of a sum. */
  async #accept({ run, hostKey, outer }: SecureRun, asked: Asked): Promise<KnownSum | undefined> {
    const { fragment, session, contributors, signature } = asked;
    const minSites = outer.secureAggregation?.minSites ?? Number.POSITIVE_INFINITY;
    const list = unmaskText(run, fragment, session, contributors);
    if (!(await isSignedBy(hostKey, list, signature)))
      throw untrusted('asked for masks without the signature of its host');
    const sum = this.#sums.get(fragment);
    if (sum?.session !== session) return undefined;
    if (sum.list === list) return sum;
    if (sum.list !== undefined) throw untrusted('signed two lists of what is in one sum');
    const { sites, ring } = sum.context;
    const isInOrder = contributors.every(
      ({ site }, i) => site < sites.length && site > (contributors[i - 1]?.site ?? -1),
    );
    if (!isInOrder || contributors.length < minSites)
      throw untrusted(`asked for the masks of ${contributors.length} updates, and the run says at least ${minSites}`);
    if (!holdsTogether(contributors, ring)) throw untrusted('left out most neighbours of a site in a sum');
    const keyOf = ({ site }: Contributor): string => sites[site]!.key;
    // A coordinator that was killed in between may ask so in good faith: it gets no answer, and begins the round anew.
    if (contributors.some((who) => who.round <= this.#openedOf(fragment, keyOf(who)))) return undefined;
    // A site's numbers do not change from one sum to the next, as an update does: two sums that differ in one site would show them.
    if (this.#answering !== undefined && this.#answering !== sitesIn(contributors.map(keyOf)))
      throw untrusted('asked for a second sum of the same numbers, with other sites in it');
    sum.list = list;
    for (const who of contributors) this.#opened.set(`${fragment} ${keyOf(who)}`, who.round);
    return sum;
  }
}

async function requireWitnesses(
  run: string,
  { sites, witnesses: needed }: SumContext,
  { fragment, session, contributors, witnesses = [] }: Asked & { readonly kind: 'unmask' },
): Promise<void> {
  if (needed === 0) return;
  const text = witnessText(run, fragment, session, contributors);
  const bySite = new Map(witnesses.map(({ site, signature }) => [site, signature]));
  const signed = await Promise.all(
    [...bySite].map(([site, signature]) => site < sites.length && isSignedBy(sites[site]!.key, text, signature)),
  );
  const count = signed.filter(Boolean).length;
  if (count < needed)
    throw untrusted(`asked for masks with the signatures of ${count} sites, and ${needed} have to know of it`);
}

/** Whether as many have trained in earnest as the run says: a coordinator could let all but one do next to nothing. */
async function hideOneAnother(
  { run, outer }: SecureRun,
  { sites }: SumContext,
  { fragment, contributors }: Asked & { readonly kind: 'unmask' },
): Promise<boolean> {
  const signed = await Promise.all(
    contributors.map(({ site, round, work: { hash, signature, ...work } }) => {
      const update = { fragment, round, ...work, form: 'masked', codec: 'f32' };
      return isSignedBy(sites[site]!.key, updateText(run, update, hash), signature);
    }),
  );
  if (signed.includes(false)) throw untrusted('asked for masks of an update that its site has not signed');
  const steps = contributors.map(({ work }) => work.steps);
  return countHiding(steps, outer.innerSteps) >= outer.secureAggregation!.minSites;
}

const sitesIn = (keys: readonly string[]): string => keys.toSorted().join(' ');

/** The island leaves such a coordinator. */
const untrusted = (did: string): HelioError =>
  new HelioError(
    'HELIO-4011',
    `The coordinator ${did}.`,
    'This island has left, and gave nothing away. Ask the host what it is about.',
  );
