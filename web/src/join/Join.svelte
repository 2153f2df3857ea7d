<script lang="ts">
  import { untrack } from 'svelte';
  import type { Offer } from '../../../src/api/schemas/access.ts';
  import type { VisitorSettings } from '../../../src/island/browser/visitor-rules.ts';
  import { bytes, compact, integer, lossFigure } from '../../../src/util/format.ts';
  import { ApiError, type Problem } from '../data/api.ts';
  import { shareText } from '../data/share.ts';
  import Choice from '../design/Choice.svelte';
  import Figures from '../design/Figures.svelte';
  import Icon from '../design/Icon.svelte';
  import State from '../design/State.svelte';
  import Message from '../design/Message.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import Logo from '../design/Logo.svelte';
  import { type Engine, findEngine, whyNoEngine } from './device.ts';
  import { PageIsland } from './island.svelte.ts';
  import { browserStorage, readJoinLink } from './link.ts';
  import { fetchOffer, totalBytes } from './offer.ts';
  import { placeOf } from './place.ts';
  import Progress from './Progress.svelte';

  const SETTINGS_KEY = 'heliotrope.wishes';
  const OFFER_POLL_MS = 10_000;
  const FINAL_POLL_MS = 500;
  const DUTY_CYCLES = [
    { value: '0.35', name: 'Low' },
    { value: '0.7', name: 'Medium' },
    { value: '1', name: 'Full' },
  ] as const;

  const link = readJoinLink(location);
  const island = new PageIsland();
  let offer = $state.raw<Offer>();
  let engine = $state.raw<Engine | null>();
  let problem = $state.raw<Problem>();
  let wishes = $state<VisitorSettings>({
    ...{ isPaused: false, onBattery: false, inBackground: true, sunAt: null, dutyShare: 0.7 },
    ...browserStorage.read<VisitorSettings>(SETTINGS_KEY),
    isPaused: false,
  });
  let isGuessed = $state(false);

  const news = $derived(island.news);
  const progress = $derived(offer?.progress);
  const sentence = $derived.by(() => {
    if (link === undefined) return 'This link does not specify a run.';
    if (island.ended !== undefined)
      return { left: 'You have left the run. Thank you.', finished: 'The run is finished. Thank you.', interrupted: 'The run was stopped.', failed: 'The run has failed.', error: 'Training in this browser stopped with an error.' }[island.ended.how];
    if (!island.isRunning) return offer === undefined ? 'An invitation to train an AI model.' : offer.isOpen ? `Help train “${offer.run}” with this browser.` : `You cannot join “${offer.run}” now.`;
    if (news?.isCutOff) return 'The host cannot be reached. This page keeps trying.';
    if (news?.state === 'away') return news.why ?? 'Training is paused.';
    if (news === undefined || news.state === 'joining') return 'Downloading the model and the first training data.';
    if (news.state === 'waiting') return 'Your browser is ready, and is waiting for the run to continue.';
    return news.merges === 0 ? 'Your browser is training.' : `Your browser is training. It has contributed to ${news.merges === 1 ? '1 merge' : `${integer(news.merges)} merges`}.`;
  });

  $effect(() => {
    void findEngine().then((found) => {
      engine = found ?? null;
    });
    const leave = (): void => island.leave();
    addEventListener('pagehide', leave);
    return () => {
      removeEventListener('pagehide', leave);
      island.close();
    };
  });

  async function poll(): Promise<void> {
    if (link === undefined) return;
    try {
      const wasOpen = offer?.isOpen && problem === undefined;
      offer = await fetchOffer(link, island.name);
      // The run has been resumed.
      if (isOver && !wasOpen && offer.isOpen) island.ended = undefined;
      problem = undefined;
    } catch (error) {
      // While training, the island reports connection problems itself. Drop the advice to start the host, which a
      // visitor cannot do.
      if (error instanceof ApiError && !island.isRunning) problem = { ...error.problem, ...(error.problem.status === 0 ? { remedy: undefined } : { title: 'This invitation does not work' }) };
    }
  }
  // When the run ends, its host may exit within seconds, so the final figures are fetched at once.
  $effect(() => {
    untrack(() => void poll());
    const timer = setInterval(poll, awaitsFinal ? FINAL_POLL_MS : OFFER_POLL_MS);
    return () => clearInterval(timer);
  });

  function updateSettings(change: Partial<VisitorSettings>): void {
    wishes = { ...wishes, ...change };
    browserStorage.write(SETTINGS_KEY, wishes);
    island.updateSettings($state.snapshot(wishes));
  }
  async function followSun(follow: boolean): Promise<void> {
    if (!follow) return updateSettings({ sunAt: null });
    const { place, guessed } = await placeOf();
    isGuessed = guessed;
    updateSettings({ sunAt: place });
  }
  const start = (): void => {
    wishes = { ...wishes, isPaused: false };
    island.start(link!, engine!, $state.snapshot(wishes), offer!.version);
  };
  /** The run has ended. */
  const isOver = $derived(island.ended !== undefined && ['finished', 'interrupted', 'failed'].includes(island.ended.how));
  const awaitsFinal = $derived(isOver && problem === undefined && offer?.isOpen === true);
  const canStart = $derived(offer !== undefined && offer.isOpen && !offer.isPrivate && engine != null);
</script>

<p class="home">
  <Logo />
  Heliotrope
</p>

<div aria-live="polite"><h1>{sentence}</h1></div>

{#if link === undefined}
  <p>Ask the run's owner for an invitation, and open the complete link.</p>
{:else if problem !== undefined && !island.isRunning && !isOver}
  <ErrorAlert {problem} />
{/if}

{#if island.ended !== undefined && island.ended.what !== null}
  <p role="alert">{island.ended.what} {island.ended.remedy}</p>
{/if}

{#if island.isRunning || isOver}
  {#if news !== undefined}
    {#if island.isRunning}<State state={news.isCutOff ? 'waiting' : news.state} />{/if}
    <Figures
      figures={[
        { name: 'Your share of the run', value: progress === undefined ? '–' : shareText(progress.mergedShare ?? progress.share) },
        { name: 'Trained here', value: compact(news.tokens), note: `${offer?.unit ?? 'tokens'} in ${integer(news.steps)} steps` },
        { name: 'Merged into the model', value: compact(news.mergedTokens), note: offer?.unit ?? 'tokens' },
        { name: 'Throughput', value: news.tokensPerS === 0 ? '–' : compact(news.tokensPerS), note: `${offer?.unit ?? 'tokens'} per second, on ${engine?.name}` },
        { name: 'Training loss', value: news.loss === null ? '–' : lossFigure(news.loss), note: 'lower is better' },
        { name: 'Sent and received', value: bytes(news.bytes) },
      ]}
    />
    {#if island.isRunning && news.fix !== null}<p class="muted">{news.fix}</p>{/if}
    {#if progress !== undefined}<Progress {progress} {isOver} />{/if}
  {/if}
  {#if island.isRunning}<p class="buttons">
    <button type="button" class="button" onclick={() => updateSettings({ isPaused: !wishes.isPaused })}>
      <Icon name={wishes.isPaused ? 'play' : 'pause'} />{wishes.isPaused ? 'Resume' : 'Pause'}
    </button>
    <button type="button" class="button" onclick={() => island.leave()}><Icon name="stop" />Leave the run</button>
  </p>{/if}
{:else if link !== undefined && offer !== undefined}
  {#if !offer.isOpen}
    <p><Message text={offer.why ?? ''} /></p>
  {:else if offer.isPrivate}
    <p>This is a federated run: each participant trains on its own private data. On a computer that has your data, run:</p>
    <pre>heliotrope join '{location.href}' --data ./my-texts</pre>
  {:else}
    <dl class="terms">
      <div>
        <dt>What happens</dt>
        <dd>This page trains a model of {compact(offer.parameters)} parameters, {offer.islands === 0 ? 'as the first participant' : offer.islands === 1 ? 'together with one other island' : `together with ${integer(offer.islands)} other islands`}.</dd>
      </div>
      <div>
        <dt>What it uses</dt>
        <dd>
          {#if engine === undefined}Checking this browser's capabilities …{:else if engine === null}{whyNoEngine()}{:else}{engine.name.charAt(0).toUpperCase() + engine.name.slice(1)}, as long as this page is open.
            {#if engine.note !== null}<span class="muted">{engine.note}</span>{/if}{/if}
        </dd>
      </div>
      <div>
        <dt>What it downloads</dt>
        <dd>About {bytes(totalBytes(offer, engine?.downloadBytes ?? 0))} to start, then {bytes(offer.mergeBytes)} up and down for each merge.{#if offer.backupBytes}{' '}Each merge may also upload up to {bytes(offer.backupBytes)} of optimizer state, as a backup.{/if}</dd>
      </div>
      <div>
        <dt>What leaves your device</dt>
        <dd>Model updates and this browser's training speed. None of your own data is read.</dd>
      </div>
    </dl>
  {/if}
{/if}

{#if link !== undefined && offer?.isOpen === true && !offer.isPrivate && engine != null && !isOver}
  <fieldset class="wishes">
    <legend>When to train</legend>
    <label><input type="checkbox" checked={wishes.onBattery} onchange={({ currentTarget }) => updateSettings({ onBattery: currentTarget.checked })} />also on battery</label>
    <label><input type="checkbox" checked={wishes.inBackground} onchange={({ currentTarget }) => updateSettings({ inBackground: currentTarget.checked })} />also while this tab is in the background</label>
    <label>
      <input type="checkbox" checked={wishes.sunAt !== null} onchange={({ currentTarget }) => followSun(currentTarget.checked)} />only while the sun is up here
      {#if wishes.sunAt !== null && isGuessed}<span class="muted">(estimated from your time zone, because your location is unknown)</span>{/if}
    </label>
    <div class="effort"><span>Compute usage</span><Choice label="Compute usage" options={DUTY_CYCLES} value={String(wishes.dutyShare) as '1'} choose={(value) => updateSettings({ dutyShare: Number(value) })} /></div>
  </fieldset>
  {#if !island.isRunning}
    <p class="buttons">
      <button type="button" class="button primary" disabled={!canStart} onclick={start}><Icon name="play" />{island.ended === undefined ? 'Start' : 'Start again'}</button>
    </p>
  {/if}
{/if}

{#if island.log.length > 0}
  <details>
    <summary>Log</summary>
    <ol class="small">{#each island.log as line, i (i)}<li>{line}</li>{/each}</ol>
  </details>
{/if}

<style>
  :global(main#app) {
    max-width: 46rem;
    margin: 0 auto;
    padding: var(--s5) var(--s4) var(--s7);
  }
  :global(main#app > * + *) {
    margin-top: var(--s5);
  }
  .home {
    display: flex;
    align-items: center;
    gap: var(--s2);
    font-weight: 600;
  }
  .terms {
    display: grid;
    gap: var(--s4);
  }
  .terms div {
    display: grid;
    grid-template-columns: 11rem 1fr;
    gap: var(--s4);
  }
  dt {
    color: var(--muted);
  }
  pre {
    overflow-x: auto;
    padding: var(--s3);
    background: var(--wash);
    border-radius: var(--radius);
  }
  .wishes {
    display: grid;
    gap: var(--s3);
    margin: 0;
    padding: var(--s4) 0 0;
    border: 0;
    border-top: 1px solid var(--line);
  }
  legend {
    float: left;
    padding: 0;
    font-weight: 600;
  }
  .wishes label {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s2);
  }
  input {
    width: 1.1rem;
    height: 1.1rem;
    margin: 0;
    accent-color: var(--training);
  }
  .effort,
  .buttons {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: var(--s3);
  }
  details li {
    padding: var(--s1) 0;
    color: var(--muted);
  }
  @media (max-width: 36rem) {
    .terms div {
      grid-template-columns: 1fr;
      gap: 0;
    }
  }
</style>
