import type { HostedJob, JobQuote, TenantAccount } from '../../../../src/api/schemas/community.ts';
import type { RunLine } from '../../../../src/api/schemas/runs.ts';
import type { Account, DataList, Draft, DraftRequest, Preview } from '../../../../src/host/new-run/schema.ts';
import type { MarketSummary } from '../../../../src/market/server/schema.ts';
import type { Problem } from '../../data/api.ts';
import { ApiError } from '../../data/api.ts';
import { randomId } from '../../data/random-id.ts';
import { Resource } from '../../data/resource.svelte.ts';
import { isTenant } from '../../data/session.ts';
import { ask, askUntilAnswered, problemIn, problemOf } from './client.ts';
import { normalizeRunName, runNameFor } from './names.ts';

export type Setting = 'islands' | 'epochs' | 'steps' | 'batch' | 'context' | 'learningRate';
export type Field = 'data' | 'model' | 'settings' | 'file';

/** Everything that the user has entered. An empty setting has its default; an invalid one is NaN. */
interface Entries extends Record<Setting, number | null> {
  data: DraftRequest['data'] | null;
  target: string;
  start: 'base' | 'new';
  /** A suggested model, a folder on the host, or '' for `otherBase`. */
  base: string;
  /** Like `base`, for labelled texts and for images. */
  textBase: string;
  imageBase: string;
  imageStart: 'base' | 'new';
  otherBase: string;
  lora: boolean;
  size: DraftRequest['size'];
  name: string;
  sharesName: boolean;
  on: 'local' | 'invited' | 'market';
  budget: number | null;
  /** A job's deadline, in days from its submission. */
  days: number | null;
  /** `approved`, a machine group, or '' for no restriction. */
  restrictTo: string;
  allowUnverified: boolean;
  /** The run file, once the user has edited it. It then replaces the entries from which it was drafted. */
  edited: string | null;
}

export const SUGGESTED_BASES = [
  { id: 'HuggingFaceTB/SmolLM2-135M-Instruct', name: 'SmolLM2-135M-Instruct', note: 'Chat model · 270 MB' },
  { id: 'HuggingFaceTB/SmolLM2-360M-Instruct', name: 'SmolLM2-360M-Instruct', note: 'Chat model · 720 MB' },
  { id: 'HuggingFaceTB/SmolLM2-135M', name: 'SmolLM2-135M', note: 'Text completion · 270 MB' },
] as const;

export const CLASSIFIER_BASES = {
  text: [
    { id: 'answerdotai/ModernBERT-base', name: 'ModernBERT-base', note: 'English · 600 MB' },
    { id: 'sentence-transformers/all-MiniLM-L6-v2', name: 'all-MiniLM-L6-v2', note: 'English, fast on a CPU · 90 MB' },
  ],
  images: [
    { id: 'microsoft/resnet-50', name: 'ResNet-50', note: 'Photos · 100 MB' },
    { id: 'microsoft/resnet-18', name: 'ResNet-18', note: 'Photos, fast on a CPU · 47 MB' },
  ],
} as const;

const DEFAULTS: Entries = {
  ...{ islands: null, epochs: null, steps: null, batch: null, context: null, learningRate: null },
  data: null,
  target: '',
  start: 'base',
  base: SUGGESTED_BASES[0].id,
  textBase: CLASSIFIER_BASES.text[0].id,
  imageBase: CLASSIFIER_BASES.images[0].id,
  imageStart: 'new',
  otherBase: '',
  lora: true,
  size: 'small',
  name: '',
  sharesName: false,
  on: 'local',
  budget: null,
  days: null,
  restrictTo: '',
  allowUnverified: false,
  edited: null,
};
export const DEFAULT_DEADLINE_DAYS = 14;
const STORAGE_KEY = 'new-run';

/** The entries survive a reload, and a visit to another page. */
function storedEntries(): Entries {
  try {
    return { ...DEFAULTS, ...JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? '{}') };
  } catch {
    return DEFAULTS;
  }
}

/** The part of the form that an error concerns. The data's path is checked by the draft, the model's by the preview. */
function fieldOf({ code }: Problem, hasDraft: boolean): Field {
  if (code === 'HELIO-1003') return 'data';
  if (code === 'HELIO-1001') return 'settings';
  return hasDraft || code === 'HELIO-1004' ? 'model' : 'data';
}

/** The state of the New run page: the user's entries, and the run file and preview that follow from them. */
export class NewRunForm {
  readonly entries = $state(storedEntries());
  readonly stored = new Resource<DataList>();
  readonly runs = new Resource<readonly RunLine[]>();
  readonly account = new Resource<Account | null>();
  /** A tenant submits a job to the queue of a community server. */
  readonly isTenant = isTenant();
  readonly tenant = new Resource<TenantAccount>();
  readonly market = new Resource<MarketSummary>();
  quote = $state.raw<JobQuote>();
  draft = $state.raw<Draft>();
  preview = $state.raw<Preview>();
  failure = $state.raw<{ readonly field: Field; readonly problem: Problem }>();
  /** The `key` to which `draft`, `preview` and `failure` belong. */
  #readKey = $state('');
  /** Counts the choices of data, since a new upload may have the name of a deleted one. */
  #choices = $state(0);
  /** The idempotency key of the last submission, so that a retry after a lost response creates no second job. */
  #submitted: { readonly of: string; readonly key: string } | undefined;

  readonly runNames = $derived((this.runs.data ?? []).map(({ run }) => run));
  readonly defaultName = $derived(runNameFor(this.entries.data?.name ?? '', this.runNames));
  readonly name = $derived(normalizeRunName(this.entries.name) || this.defaultName);
  readonly isLanguage = $derived(this.draft?.kind !== 'table' && this.draft?.kind !== 'images');
  /** The chosen base for each kind of data; undefined for a new model. The draft tells which one applies. */
  readonly #bases = $derived.by(() => {
    const { start, base, textBase, imageStart, imageBase, otherBase } = this.entries;
    const other = otherBase.trim();
    return {
      language: start === 'new' ? undefined : base || other,
      text: textBase || other,
      images: imageStart === 'new' ? undefined : imageBase || other,
    };
  });
  readonly base = $derived.by(() => {
    const kind = this.isLanguage ? 'language' : this.draft?.classifier;
    return kind && this.#bases[kind];
  });
  readonly exampleBase = $derived(
    this.draft?.classifier === undefined ? 'Qwen/Qwen3-0.6B' : CLASSIFIER_BASES[this.draft.classifier][0].id,
  );
  /** The passes over the data that the previewed run makes. */
  readonly epochs = $derived(this.preview && this.preview.targets / this.preview.targetsPerEpoch);
  /** The steps of all islands together. */
  readonly totalSteps = $derived(
    this.preview && (this.preview.totalSteps ?? this.preview.settings.steps * this.preview.settings.islands),
  );
  readonly file = $derived(this.entries.edited ?? this.draft?.file);

  readonly #request = $derived.by(() => {
    const { data, target, lora, size, on, islands, epochs, steps, batch, context, learningRate } = this.entries;
    const settings = Object.entries({
      islands,
      epochs,
      totalSteps: steps,
      batch,
      context,
      learningRate,
      target: target || null,
    });
    const given = Object.fromEntries(settings.filter(([, value]) => value !== null && !Number.isNaN(value)));
    return (
      data && {
        name: this.name,
        data: { ...data },
        base: this.#bases.language,
        classifier: { text: this.#bases.text, images: this.#bases.images },
        lora,
        size,
        isLocal: on === 'local' && !this.isTenant,
        restrictTo: this.entries.restrictTo || undefined,
        allowUnverified: this.entries.allowUnverified || undefined,
        ...given,
      }
    );
  });
  readonly #hasInvalidSetting = $derived.by(() => {
    const { islands, epochs, steps, batch, context, learningRate } = this.entries;
    return [islands, epochs, steps, batch, this.isLanguage && context, learningRate].some(Number.isNaN);
  });
  /** Changes whenever the data have to be read again. */
  readonly key = $derived(
    this.#request === null
      ? ''
      : JSON.stringify([this.#request, this.entries.edited, this.#choices, this.#hasInvalidSetting]),
  );
  readonly isReading = $derived(this.key !== this.#readKey);
  readonly isReady = $derived(!this.isReading && this.preview !== undefined && this.failure === undefined);
  readonly submission = $derived({ file: this.file, name: this.name, from: this.draft?.from });

  async load(): Promise<void> {
    const others = this.isTenant
      ? [this.tenant.load('/v1/tenant'), this.market.load('/v1/market')]
      : [this.runs.load('/v1/runs'), this.account.load('/v1/account')];
    await Promise.all([this.stored.load('/v1/files'), ...others]);
  }

  /** The job's budget in credits: the entered one, or else the quote's suggestion. */
  get budget(): number | null {
    return this.entries.budget ?? (Number(this.quote?.suggestedBudget) || null);
  }

  /** A drafted file has the entered name without its spaces and accents, so only another name replaces that. */
  get jobName(): string {
    const written = this.entries.edited === null ? undefined : this.preview?.name;
    return written !== undefined && written !== this.name ? written : this.entries.name.trim() || this.name;
  }

  /** The part that a quote and a job have in common. */
  jobRequest(): object {
    const { days } = this.entries;
    return {
      file: this.file,
      from: this.draft?.from,
      timeZone: new Intl.DateTimeFormat().resolvedOptions().timeZone,
      // Only a job with a deadline of its own waits for clean hours.
      ...(days ? { deadlineS: Date.now() / 1_000 + 86_400 * days } : {}),
    };
  }

  choose(data: Entries['data']): void {
    Object.assign(this.entries, { data, target: '' });
    this.draft = undefined;
    this.preview = undefined;
    this.failure = undefined;
    this.#choices++;
  }

  /** Selects an uploaded model, whatever the data are or will be. */
  chooseBase(base: string): void {
    Object.assign(this.entries, { start: 'base', imageStart: 'base', base, textBase: base, imageBase: base });
  }

  problemAt(field: Field): Problem | undefined {
    return this.failure?.field === field && !this.isReading ? this.failure.problem : undefined;
  }

  /** Drafts the run file and reads the data. After a failure, the last preview stays, so that its choices remain. */
  async read(signal: AbortSignal): Promise<void> {
    const { key } = this;
    const failure = key === '' ? undefined : (this.#incomplete() ?? (await this.#ask(signal)));
    if (signal.aborted) return;
    this.failure = failure;
    this.#readKey = key;
  }

  #incomplete(): NewRunForm['failure'] {
    if (this.name === 'latest')
      return {
        field: 'settings',
        problem: problemOf('The name latest is reserved for the newest run.', 'Choose another name.'),
      };
    if (this.#hasInvalidSetting)
      return {
        field: 'settings',
        problem: problemOf('A setting is not a valid number.', 'Correct it, or clear it to use the default.'),
      };
    if (this.base === '')
      return {
        field: 'model',
        problem: problemOf('The base model has no name.', `Enter one, such as ${this.exampleBase}.`),
      };
    return undefined;
  }

  async #ask(signal: AbortSignal): Promise<NewRunForm['failure']> {
    const isEdited = this.entries.edited !== null;
    let hasDraft = false;
    try {
      const { language, text, images } = this.#bases;
      const bases = {
        base: language || undefined,
        classifier: { text: text || undefined, images: images || undefined },
      };
      const draft = await ask<Draft>('/v1/drafts', { ...this.#request, ...bases }, signal);
      if (signal.aborted) return undefined;
      this.draft = draft;
      hasDraft = true;
      const preview = await askUntilAnswered<Preview>('/v1/previews', this.submission, signal);
      if (!signal.aborted) this.preview = preview;
      return undefined;
    } catch (error) {
      if (signal.aborted) return undefined;
      const problem = problemIn(error);
      return { field: isEdited && hasDraft ? 'file' : fieldOf(problem, hasDraft), problem };
    }
  }

  save(): void {
    const text = JSON.stringify(this.entries);
    try {
      sessionStorage.setItem(STORAGE_KEY, text);
    } catch {
      // Without storage, the entries last as long as the page.
    }
  }

  /** @returns the path of the started run's or job's page @throws ApiError */
  async start(): Promise<string> {
    const page = this.isTenant ? await this.#submitJob() : await this.#startRun();
    // Settings that suited this run would silently spoil the next one.
    Object.assign(this.entries, DEFAULTS);
    this.save();
    return page;
  }

  async #submitJob(): Promise<string> {
    if (this.#submitted?.of !== this.key) this.#submitted = { of: this.key, key: randomId() };
    const kind = /^["']?sweep["']?\s*:/m.test(this.file ?? '') || this.quote?.trials !== undefined ? 'sweeps' : 'jobs';
    const { id } = await ask<Pick<HostedJob, 'id'>>(`/v1/${kind}`, {
      ...this.jobRequest(),
      name: this.jobName,
      sharesName: this.entries.sharesName,
      budget: this.tenant.data?.isFree ? undefined : this.budget?.toFixed(6),
      key: this.#submitted.key,
    }).catch((error: unknown) => {
      // The server has said what became of this submission, so the next one is new.
      if (error instanceof ApiError && error.problem.status >= 400 && error.problem.status < 500)
        this.#submitted = undefined;
      throw error;
    });
    return `/${kind}/${encodeURIComponent(id)}`;
  }

  async #startRun(): Promise<string> {
    const { on: kind, budget } = this.entries;
    const on = kind === 'invited' ? undefined : kind === 'local' ? { kind } : { kind, budget: budget?.toFixed(6) };
    const { run } = await ask<{ run: string }>('/v1/runs', { ...this.submission, on });
    return `/runs/${encodeURIComponent(run)}`;
  }
}
