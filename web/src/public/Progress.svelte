<script lang="ts">
  import { progressText } from '../../../src/api/schemas/progress.ts';
  import type { PublicRun } from '../../../src/api/schemas/public-run.ts';
  import { lossFigure, roughly } from '../../../src/util/format.ts';
  import { compact, emissionsText, integer, percent, UNITS, watthours } from '../charts/curves.ts';
  import { dateOf } from '../data/text.ts';
  import Figures from '../design/Figures.svelte';

  const { view }: { view: PublicRun } = $props();
  const { done, energy, tokens, tokensPerS, unit } = $derived(view);
  const leftS = $derived(view.endsAtS === null || view.state !== 'training' ? 0 : view.endsAtS - Date.now() / 1000);
  const facts = $derived(
    [
      progressText(view.progress ?? { steps: view.runStep, totalSteps: view.steps }).replace('step', 'Step'),
      view.startedAtS !== null && `started ${dateOf(view.startedAtS)}`,
      leftS > 0 && `about ${roughly(leftS)} left`,
    ].filter(Boolean),
  );
  const figures = $derived([
    ...(view.parameters === null ? [] : [{ name: 'Parameters', value: compact(view.parameters), note: view.base === null ? undefined : `from ${view.base}` }]),
    ...(tokens === null ? [] : [{ name: `${UNITS[unit]} merged`, value: compact(tokens), note: tokensPerS ? `${compact(tokensPerS)} a second` : undefined }]),
    { name: 'Validation loss', value: view.validationLoss == null ? '–' : lossFigure(view.validationLoss), note: view.isLossUnconfirmed ? 'unconfirmed: measured by one island' : undefined },
    { name: 'Islands training', value: integer(view.trainingIslands) },
    ...(energy === null
      ? []
      : [
          {
            name: 'Energy',
            value: watthours(energy.wh),
            quality: energy.quality,
            note: `${emissionsText(energy)}${energy.solarWh > 0 ? `, ${percent(energy.solarWh / energy.wh)} solar` : ''}`,
          },
        ]),
  ]);
</script>

<div>
  <p><span>{facts.join(', ')}</span>{#if done !== null}<b>{Math.floor(100 * done)} %</b>{/if}</p>
  {#if done !== null}<progress value={done} aria-label="Progress of the run"></progress>{/if}
</div>
<Figures {figures} />
{#if view.energyBasis !== undefined}<div class="muted small">{view.energyBasis}</div>{/if}

<style>
  p {
    display: flex;
    justify-content: space-between;
    gap: var(--s4);
    color: var(--muted);
  }
  b {
    color: var(--ink);
    font-weight: 600;
    white-space: nowrap;
  }
  progress {
    display: block;
    width: 100%;
    height: 0.5rem;
    margin-top: var(--s2);
    overflow: hidden;
    border: 0;
    border-radius: var(--radius);
    background: var(--line);
    appearance: none;
  }
  progress::-webkit-progress-bar {
    background: var(--line);
  }
  progress::-webkit-progress-value {
    background: var(--training);
  }
  progress::-moz-progress-bar {
    background: var(--training);
  }
</style>
