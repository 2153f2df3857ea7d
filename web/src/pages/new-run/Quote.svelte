<script lang="ts">
  import { postJson } from '../../data/api.ts';
  import { poll } from '../../data/resource.svelte.ts';
  import { untrack } from 'svelte';
  import type { JobQuote } from '../../../../src/api/schemas/community.ts';
  import { againstOneMachine, roundedCostRange, verificationText, verificationTitle, waitingText } from '../../../../src/api/schemas/quote-text.ts';
  import { MICRO } from '../../../../src/market/core/ledger/money.ts';
  import { count } from '../../../../src/util/format.ts';
  import { emissionsText, gramsCO2e, watthours } from '../../charts/curves.ts';
  import type { Problem } from '../../data/api.ts';
  import { upcomingTime } from '../../data/text.ts';
  import EmissionsDetails from '../../design/EmissionsDetails.svelte';
  import Message from '../../design/Message.svelte';
  import { creditRange, credits } from '../market/prices.ts';
  import { askUntilAnswered, problemIn } from './client.ts';
  import FieldError from './FieldError.svelte';
  import type { NewRunForm } from './form.svelte.ts';

  /** A job's cost, finish time and emissions at the current offers. It follows the form. */
  const { form }: { form: NewRunForm } = $props();
  const DEBOUNCE_MS = 300;
  const { quote } = $derived(form);
  const range = $derived.by(() => {
    const ends = quote && roundedCostRange(quote);
    return ends && creditRange(...ends);
  });
  let problem = $state.raw<Problem>();
  let attempts = $state(0);

  $effect(() => {
    void [form.key, form.entries.days, attempts];
    [form.quote, problem] = [undefined, undefined];
    if (!form.isReady) return;
    const stale = new AbortController();
    const load = () =>
      askUntilAnswered<JobQuote>('/v1/quotes', untrack(() => form.jobRequest()), stale.signal).then(
        (answer) => stale.signal.aborted || (form.quote = answer),
        (error) => stale.signal.aborted || (problem = problemIn(error)),
      );
    const timer = setTimeout(load, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      stale.abort();
    };
  });

  // Machines may join meanwhile. The shown quote stays until the answer arrives.
  poll(async () => {
    const shown = form.quote;
    if (shown === undefined || shown.endsAtS !== null) return;
    const answer = await postJson<JobQuote>('/v1/quotes', form.jobRequest()).catch(() => shown);
    if (form.quote === shown) form.quote = answer;
  });

  const known = <T,>(value: T | null, text: (value: T) => string): string => (value === null ? 'unknown' : text(value));
</script>

{#if quote !== undefined}
  <dl>
    <div><dt>Cost</dt><dd>{quote.isFree ? 'free of charge' : known(quote.costMicro, (micro) => `about ${credits(micro)} credits`)}</dd></div>
    {#if range !== undefined}<div><dt>Likely range</dt><dd>{range} credits</dd></div>{/if}
    <div><dt>Starts</dt><dd>{known(quote.startsAtS, (atS) => (atS < Date.now() / 1_000 + 60 ? 'now' : upcomingTime(atS)))}</dd></div>
    <div><dt>Finishes</dt><dd>{known(quote.endsAtS, (atS) => `about ${upcomingTime(atS)}`)}</dd></div>
    <div><dt>Energy</dt><dd>{known(quote.energyWh, watthours)}</dd></div>
    <div><dt>Emissions</dt><dd>{known(quote.gCO2e, (gCO2e) => (quote.emissionsMethod ? emissionsText({ gCO2e, method: quote.emissionsMethod }) : gramsCO2e(gCO2e)))}</dd></div>
    {#if quote.jobsAhead > 0}<div><dt>Queue</dt><dd>{count(quote.jobsAhead, 'job')} ahead</dd></div>{/if}
  </dl>
  {#if quote.emissions !== undefined && quote.emissions.byDeadline.length > 0}
    {const emissions = $derived(quote.emissions)}
    <table class="small">
      <thead><tr><th>Deadline</th><th>Emissions</th><th>Against one machine</th></tr></thead>
      <tbody>
        {#each emissions.byDeadline as { deadlineS, gCO2e } (deadlineS)}
          <tr><td>{upcomingTime(deadlineS)}</td><td>{gramsCO2e(gCO2e)}</td><td>{againstOneMachine(emissions, gCO2e) || '–'}</td></tr>
        {/each}
      </tbody>
    </table>
    <p class="small muted">By the same method, one machine that starts at once and never pauses emits {gramsCO2e(emissions.oneMachineGCO2e)}.</p>
  {/if}
  {#if waitingText(quote) !== undefined}<p class="small muted">{waitingText(quote)}</p>{/if}
  {#if quote.emissionsMethod !== undefined && quote.gCO2e !== null}<EmissionsDetails method={quote.emissionsMethod} locationBasedG={quote.locationBasedGCO2e} />{/if}
  {#if quote.meetsDeadline === false}<p class="small"><b>The job is not expected to finish by its deadline.</b> Allow more days, or more machines.</p>{/if}
  {#if !quote.isFree && quote.costMicro !== null && form.budget !== null && form.budget * MICRO < quote.costMicro}
    <p class="small"><b>The budget is below the cost, so the job would stop early.</b></p>
  {:else if form.budget !== null && form.budget * MICRO < (quote.costRange?.highMicro ?? 0)}
    <p class="small"><b>The budget is within the likely range, so the job may stop early.</b></p>
  {/if}
  {#if quote.verification !== undefined}
    <details class="small" open={!quote.verification.isVerified}>
      <summary>{verificationTitle(quote.verification)}</summary>
      <p><Message text={verificationText(quote.verification)} /></p>
    </details>
  {/if}
  {#each quote.notices.filter((notice) => !form.preview?.notices.includes(notice)) as notice, i (i)}<p class="small"><Message text={notice} /></p>{/each}
  <p class="small muted">Modelled from the machines' current prices and recent jobs, and not binding.</p>
{:else if problem !== undefined}
  <FieldError {problem} />
  <button type="button" class="button" onclick={() => attempts++}>Ask for a quote again</button>
{:else}
  <p class="small muted">{form.isReady ? 'Asking for a quote…' : 'The cost, finish time and emissions appear here.'}</p>
{/if}
