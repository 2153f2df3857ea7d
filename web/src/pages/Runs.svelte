<script lang="ts">
  import { lossFigure } from '../../../src/util/format.ts';
  import { progressIn } from '../../../src/api/schemas/progress.ts';
  import { shownEmissions } from '../../../src/energy/accounting/emissions.ts';
  import type { RunLine } from '../../../src/api/schemas/runs.ts';
  import { tenantOfRun } from '../../../src/host/auth/visitor.ts';
  import { shownRunState } from '../../../src/coordinator/report/state-text.ts';
  import { compact, gramsCO2e, integer, UNITS, watthours } from '../charts/curves.ts';
  import Sparkline from '../charts/Sparkline.svelte';
  import { get, hasSignInFailed } from '../data/api.ts';
  import { router } from '../data/router.svelte.ts';
  import { live } from '../data/live.svelte.ts';
  import { Resource } from '../data/resource.svelte.ts';
  import { isCommunityOperator, session } from '../data/session.ts';
  import { asSentence, dateOf, describeRuns, utcOf } from '../data/text.ts';
  import Command from '../design/Command.svelte';
  import Icon from '../design/Icon.svelte';
  import State from '../design/State.svelte';
  import Headline from '../design/Headline.svelte';
  import ErrorAlert from '../design/ErrorAlert.svelte';
  import { isOver } from '../design/states.ts';

  const asked = new Resource<readonly RunLine[]>();
  $effect(() => {
    void live.reconnects;
    asked.load('/v1/runs');
  });
  // The address of a market is public. A visitor who has not signed in sees the market instead of an error.
  $effect(() => {
    if (asked.problem?.status !== 401 || hasSignInFailed()) return;
    get('/v1/market').then(() => router.path === '/' && router.replace('/market'), () => {});
  });
  /** Only a job knows why its run has stopped, so the operator finds tenants' runs through their jobs. */
  const runs = $derived((live.runs ?? asked.data)?.filter(({ run }) => !isCommunityOperator() || tenantOfRun(run) === undefined));
  let chosen = $state.raw<readonly string[]>([]);

  function choose(run: string, on: boolean) {
    chosen = on ? [...chosen, run] : chosen.filter((other) => other !== run);
  }
</script>

{#snippet mark({ simulation }: RunLine)}{#if simulation}<dd class="muted small">simulated</dd>{/if}{/snippet}

{#if isCommunityOperator()}<p class="muted">These are your own runs. What tenants train is under <a href="/jobs">Jobs</a>.</p>{/if}
{#if runs === undefined}
  {#if asked.problem !== undefined}<ErrorAlert main problem={asked.problem} />{/if}
{:else if runs.length === 0}
  <div>
    <Headline text="No runs yet. The first one takes a few minutes." />
    {#if session.data?.maySubmit}
      <p class="lead">Upload conversations, text, a table or images. Train on this machine or on others, then try the model and download it.</p>
      <a class="button primary" href="/new"><Icon name="play" />Start your first run</a>
    {:else}
      <p class="lead">The quickstart trains a small model on six novels, across four islands on this machine. Start it in a terminal, and watch it here.</p>
      <Command text="heliotrope quickstart" />
    {/if}
  </div>
  <h2>Other ways to start</h2>
  <dl>
    {#if !session.data?.maySubmit}<div><dt>Upload data and start runs in the browser</dt><dd><Command text="heliotrope serve" /></dd></div>{/if}
    <div><dt>Train on your own text</dt><dd><Command text="heliotrope train run.yaml" /></dd></div>
    <div><dt>Train on solar power in simulated homes</dt><dd><Command text="heliotrope quickstart --sun" /></dd></div>
    <div><dt>Show runs from another folder</dt><dd><Command text="heliotrope dashboard --runs FOLDER" /></dd></div>
  </dl>
{:else}
  <Headline text={describeRuns(runs)} />
  <section>
  <div class="above">
    <h2>Runs</h2>
    {#if runs.length > 1}
      {#if chosen.length > 1}
        <a class="button primary" href="/compare?runs={chosen.map(encodeURIComponent).join(',')}">Compare {chosen.length} runs</a>
      {:else}
        <span class="muted small">Select two or more runs to compare</span>
      {/if}
    {/if}
  </div>
  <ul>
    {#each runs as run (run.run)}
      <li>
        {#if runs.length > 1}
          <label class="tick">
            <input
              type="checkbox"
              checked={chosen.includes(run.run)}
              onchange={({ currentTarget }) => choose(run.run, currentTarget.checked)}
            /><span class="hidden-text">Compare {run.title ?? run.run}</span>
          </label>
        {/if}
        <div class="name">
          <a href="/runs/{encodeURIComponent(run.run)}">{run.title ?? run.run}</a>
          <div class="meta">
            <State state={shownRunState(run.state, run.islands.training)} />
            {#if run.simulation}<b title={run.simulation.note} data-simulated>{run.simulation.label}</b>{/if}
            {#if run.startedAtS !== null}<time title={utcOf(run.startedAtS)}>{dateOf(run.startedAtS)}</time>{/if}
          </div>
          {#if run.state !== 'finished' && run.standing.next !== null}<p class="small muted">{asSentence(run.standing.next.what)}</p>{/if}
        </div>
        <div class="curve"><Sparkline values={run.losses} /></div>
        <dl class="numbers">
          <div><dt>{run.validationLoss === null && run.trainingLoss !== null ? 'Training loss' : 'Loss'}</dt><dd>{(run.validationLoss ?? run.trainingLoss) === null ? '–' : lossFigure(run.validationLoss ?? run.trainingLoss!)}</dd></div>
          <div><dt>Steps</dt><dd>{integer(progressIn(run).steps)}{#if !isOver(run.state) && progressIn(run).totalSteps !== null}{' '}<span class="muted">of {integer(progressIn(run).totalSteps!)}</span>{/if}</dd></div>
          <div><dt>{UNITS[run.unit]}</dt><dd>{compact(progressIn(run).tokens)}</dd></div>
          <div><dt>Energy</dt><dd>{run.energyWh === null ? '–' : watthours(run.energyWh)}</dd>{@render mark(run)}</div>
          <div><dt>Emissions</dt><dd title={shownEmissions(run)?.method}>{run.gCO2e === null ? '–' : gramsCO2e(shownEmissions(run)!.gCO2e)}</dd>{@render mark(run)}</div>
        </dl>
        <Icon name="next" />
      </li>
    {/each}
  </ul>
  </section>
{/if}

<style>
  .lead {
    max-width: 36rem;
    margin: var(--s4) 0 var(--s5);
    font-size: var(--lead);
  }
  h2 {
    margin-top: var(--s7);
  }
  h2 + dl {
    max-width: 46rem;
    margin-top: var(--s3);
  }
  h2 + dl div {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    justify-content: space-between;
    gap: var(--s2) var(--s5);
    padding: var(--s3) 0;
    border-top: 1px solid var(--line);
  }
  .above {
    display: flex;
    align-items: center;
    justify-content: space-between;
    min-height: 2.5rem;
  }
  .above h2 {
    margin: 0;
  }
  li {
    position: relative;
    display: flex;
    align-items: center;
    gap: var(--s4);
    padding: var(--s4) 0;
    border-top: 1px solid var(--line);
  }
  li > :global(svg) {
    color: var(--muted);
  }
  li:hover .name a {
    text-decoration: underline;
  }
  .tick {
    z-index: 1;
    display: grid;
    width: 1.75rem;
    height: 1.75rem;
    place-items: center;
  }
  input {
    width: 1.05rem;
    height: 1.05rem;
    margin: 0;
    accent-color: var(--training);
  }
  .name {
    flex: 1 1 12rem;
    min-width: 0;
  }
  .name a {
    font-size: var(--lead);
    font-weight: 600;
    text-decoration: none;
    overflow-wrap: anywhere;
  }
  .name a::after {
    position: absolute;
    inset: 0;
    content: "";
  }
  .meta {
    display: flex;
    flex-wrap: wrap;
    gap: 0 var(--s3);
    color: var(--muted);
    font-size: var(--small);
  }
  .curve {
    width: 120px;
  }
  .numbers {
    display: grid;
    flex: 0 1 34.5rem;
    grid-template-columns: 5.5rem 7rem 5rem 5.5rem 6.5rem;
    gap: var(--s4);
  }
  .numbers dt {
    color: var(--muted);
    font-size: var(--small);
  }
  .numbers dd {
    font-weight: 500;
    white-space: nowrap;
  }
  @media (max-width: 62rem) {
    li {
      flex-wrap: wrap;
    }
    li > :global(svg) {
      display: none;
    }
    .numbers {
      flex-basis: 100%;
      grid-template-columns: repeat(auto-fit, minmax(5.5rem, 1fr));
      gap: var(--s2) var(--s4);
    }
  }
  @media (max-width: 34rem) {
    .numbers {
      grid-template-columns: 1fr 1.4fr 1fr;
    }
    .curve {
      width: 90px;
      overflow: hidden;
    }
  }
</style>
