<script lang="ts">
  import { shownStep } from '../../data/shown-step.ts';
  import type { RunQuality } from '../../../../src/api/schemas/quality.ts';
  import { epochsText } from '../../../../src/api/schemas/source-text.ts';
  import { lossFigure, percent } from '../../../../src/util/format.ts';
  import Chart from '../../charts/Chart.svelte';
  import { compact, integer } from '../../charts/curves.ts';
  import Lines, { type Line } from '../../charts/Lines.svelte';
  import { runPath } from '../../data/api.ts';
  import { polled, type RunPage } from '../../data/run-page.svelte.ts';
  import Scroll from '../../design/Scroll.svelte';

  /** The sources of a data mixture: their validation losses, and what each has supplied. */
  const { run, page }: { run: string; page: RunPage } = $props();
  const at = shownStep();
  // svelte-ignore state_referenced_locally
  const quality = polled<RunQuality>(page, () => runPath(run, 'quality'));

  /** The chart shows the largest sources, as many as there are styles. Its table has all of them. */
  const STYLES = [
    { color: 'training', shape: 'line' },
    { color: 'ink', shape: 'dashed' },
    { color: 'other', shape: 'line' },
    { color: 'other', shape: 'dashed' },
    { color: 'muted', shape: 'line' },
    { color: 'training', shape: 'dashed' },
  ] as const;

  const sources = $derived(quality.data?.sources ?? []);
  const validations = $derived(quality.data?.validations ?? []);
  const phaseSteps = $derived((quality.data?.phaseSteps ?? []).map(at));
  const x = $derived(validations.map(({ step }) => at(step)));
  const curves = $derived(
    sources
      .toSorted((a, b) => b.validationWeight - a.validationWeight)
      .map(({ name }) => ({ name, values: validations.map(({ sourceLosses }) => sourceLosses?.[name] ?? null) })),
  );
  const lines = $derived<readonly Line[]>(curves.slice(0, STYLES.length).map((curve, i) => ({ ...curve, ...STYLES[i]! })));
  const formatY = (value: number): string => String(Number(value.toPrecision(4)));
  const loss = (value: number | null): string => (value === null ? '–' : lossFigure(value));
  const description = $derived(sources.map(({ name, validationLoss: { before, after } }) => `${name} went from ${loss(before)} to ${loss(after)}.`).join(' '));
  const columns = $derived([{ name: 'Step', values: x, format: integer }, ...curves.map((curve) => ({ ...curve, format: formatY }))]);
</script>

{#if sources.length > 0}
  <section>
    <h2>Data sources</h2>
    <p>
      The run's validation loss is the mean of these losses under fixed weights.
      {#if phaseSteps.length > 0}The training mixture changes at step{phaseSteps.length > 1 ? 's' : ''} {phaseSteps.map(integer).join(', ')}.{/if}
    </p>
    <Scroll label="Table of data sources">
      <table>
        <thead>
          <tr>
            <th scope="col">Source</th>
            <th scope="col" class="number">Tokens</th>
            <th scope="col" class="number">Share</th>
            <th scope="col" class="number">Epochs</th>
            <th scope="col" class="number">Initial loss</th>
            <th scope="col" class="number">Latest loss</th>
            <th scope="col" class="number">Validation weight</th>
          </tr>
        </thead>
        <tbody>
          {#each sources as { name, tokens, share, epochs, validationLoss, validationWeight } (name)}
            <tr>
              <td>{name}</td>
              <td class="number">{compact(tokens)}</td>
              <td class="number">{percent(share)}</td>
              <td class="number">{epochsText(epochs)}</td>
              <td class="number">{loss(validationLoss.before)}</td>
              <td class="number">{loss(validationLoss.after)}</td>
              <td class="number">{percent(validationWeight)}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </section>
  {#if x.length > 1}
    <Chart title="Validation loss by source" {description} keys={lines} {columns}>
      <Lines {x} {lines} formatX={integer} {formatY} />
    </Chart>
  {/if}
{/if}
