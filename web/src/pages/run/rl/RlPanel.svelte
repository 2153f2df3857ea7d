<script lang="ts">
  import type { RlView } from '../../../../../src/api/schemas/rl.ts';
  import { compact, gramsCO2e, integer, watthours } from '../../../charts/curves.ts';
  import type { Line } from '../../../charts/Lines.svelte';
  import { runPath } from '../../../data/api.ts';
  import { polled, type RunPage } from '../../../data/run-page.svelte.ts';
  import ErrorAlert from '../../../design/ErrorAlert.svelte';
  import Scroll from '../../../design/Scroll.svelte';
  import { rewardChart } from '../../../charts/step-lines.ts';
  import StepChart from '../../../charts/StepChart.svelte';

  /** The charts and tables of a reinforcement learning run. They replace the loss curve. */
  const { run, page, showsEmissions }: { run: string; page: RunPage; showsEmissions: boolean } = $props();
  // svelte-ignore state_referenced_locally
  const view = polled<RlView | null>(page, () => runPath(run, 'rl'));

  const ROLES = { learner: 'Learners', rollout: 'Rollout islands' } as const;
  const last = (values: readonly (number | null)[], digits: number): string => values.at(-1)?.toFixed(digits) ?? '–';

  /** The second line is dashed, so that the first shows through where both are near zero. */
  const klLines = ({ kl, samplerKl }: RlView['steps']): Line[] => [
    ...(kl.some((value) => value !== null) ? [{ name: 'From base model', values: kl, color: 'ink' }] : []),
    { name: 'Sampler vs. learner', values: samplerKl, color: 'training', shape: 'dashed' },
  ];
</script>

{#if view.data}
  {const { steps, heldOut, samples, roles, maxStaleness } = $derived(view.data)}
  {#if steps.step.length > 1 && heldOut.step.length > 0}
    <div class="wide"><StepChart title="Reward vs. steps" height={300} {...rewardChart(view.data)} /></div>
    <div class="three wide">
      <StepChart
        title="Completion length"
        description="Completions now average {last(steps.completionTokens, 1)} tokens."
        x={steps.step}
        lines={[{ name: 'Tokens', values: steps.completionTokens, color: 'training' }]}
      />
      <StepChart title="KL divergence" description="In nats per token." x={steps.step} lines={klLines(steps)} />
      <StepChart
        title="Staleness"
        description="Rollouts are {last(steps.staleness, 1)} versions old; the limit is {maxStaleness}."
        x={steps.step}
        lines={[{ name: 'Policy versions', values: steps.staleness, color: 'training' }]}
      />
    </div>
  {:else}
    <p class="muted">The reward curve appears after two steps. The initial model is validated first, which needs a learner and a rollout island.</p>
  {/if}
  {#if samples.length > 0}
    {const hasBefore = $derived(samples.some(({ before }) => before !== null))}
    <section>
      <h2>Sample completions</h2>
      <Scroll label="Table of sample completions">
        <table>
          <thead>
            <tr>
              <th scope="col">Held-out prompt</th>
              {#if hasBefore}<th scope="col">Before training</th>{/if}
              <th scope="col">At step {integer(heldOut.step.at(-1) ?? 0)}</th>
              <th scope="col" class="number">Reward</th>
            </tr>
          </thead>
          <tbody>
            {#each samples as { prompt, before, completion, reward }, i (i)}
              <tr>
                <td class="text">{prompt}</td>
                {#if hasBefore}<td class="text muted">{before?.trim() ?? '–'}</td>{/if}
                <td class="text">{completion.trim()}</td>
                <td class="number">{Number(reward.toPrecision(3))}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    </section>
  {/if}
  <section>
    <h2>Energy by role</h2>
    <Scroll label="Table of energy by role">
      <table>
        <thead>
          <tr>
            <th scope="col">Role</th>
            <th scope="col" class="number">Islands</th>
            <th scope="col" class="number">Tokens</th>
            <th scope="col" class="number">Energy</th>
            {#if showsEmissions}<th scope="col" class="number">Emissions</th>{/if}
          </tr>
        </thead>
        <tbody>
          {#each roles as role (role.role)}
            <tr>
              <th scope="row">{ROLES[role.role]}</th>
              <td class="number">{page.over ? integer(role.islands) : `${integer(role.working)} of ${integer(role.islands)} working`}</td>
              <td class="number">{compact(role.tokens)}</td>
              <td class="number">{watthours(role.energyWh)}</td>
              {#if showsEmissions}<td class="number">{gramsCO2e(role.gCO2e)}</td>{/if}
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </section>
{:else if view.problem !== undefined}
  <ErrorAlert problem={view.problem} />
{/if}

<style>
  .three {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 18rem), 1fr));
    gap: var(--s6);
  }
  .text {
    min-width: 9rem;
    max-width: 32rem;
    overflow-wrap: anywhere;
    vertical-align: top;
    white-space: pre-wrap;
  }
</style>
