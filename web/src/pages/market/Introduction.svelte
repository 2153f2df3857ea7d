<script lang="ts">
  import type { CommunityInfo } from '../../../../src/api/schemas/community.ts';
  import type { MarketSummary } from '../../../../src/market/server/schema.ts';
  import { isTenant } from '../../data/session.ts';

  /** Explains the market to a first visitor: islands, credits, the operator and installation. */
  const { market, community, isOperator, isOpen }: { market: MarketSummary; community: CommunityInfo | undefined; isOperator: boolean; isOpen: boolean } = $props();
</script>

<details open={isOpen}>
  <summary>How this market works</summary>
  <dl>
    <div>
      <dt>{community === undefined ? 'What is an island?' : 'Which machines train here?'}</dt>
      <dd>
        {community === undefined ? 'A computer that trains a model' : 'Any computer that can train a model'}, such as a gaming PC in a solar home. Providers offer theirs when they have power
        to spare. Tenants rent several to train one model on their data.
      </dd>
    </div>
    <div>
      {#if community?.isFree}
        <dt>What does it cost?</dt>
        <dd>Nothing. Providers donate their machines' time, and tenants get fair shares of it.</dd>
      {:else}
        <dt>What is a credit worth?</dt>
        <dd>
          The operator sets its value. Tenants buy credits from the operator, and providers request payouts. Money changes
          hands outside this site. Only merged work is paid{market.feePermille === 0 ? '' : `, and the market keeps ${market.feePermille / 10} %`}.
        </dd>
      {/if}
    </div>
    <div>
      <dt>Who operates it?</dt>
      <dd>
        {#if community?.operator}<b>{community.operator}</b><br />{:else if !isOperator}The person or group that runs <b>{location.host}</b>.{/if}
        {#if isOperator}
          You do. Providers can read the data of the jobs that they train.
        {:else}
          {community === undefined ? 'Ask them for credits. Providers' : `${isTenant() ? '' : 'Ask them for an invitation. '}They and the providers`} can read
          the training data, so submit nothing confidential.
        {/if}
      </dd>
    </div>
    <div>
      <dt>What do I install?</dt>
      <dd>
        {#if community !== undefined}Tenants need only a browser.{/if}
        The commands below need Node 26 or later, and Heliotrope. It is not on npm: {isOperator ? 'take' : 'ask the operator for'} the URL of its
        repository, and run <code>npm install <span>--global</span> git+URL</code>.
      </dd>
    </div>
  </dl>
</details>

<style>
  summary {
    color: var(--muted);
    cursor: pointer;
  }
  dl {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(15rem, 100%), 1fr));
    gap: var(--s4) var(--s5);
    margin-top: var(--s3);
  }
  dt {
    font-weight: 600;
  }
  dd {
    font-size: var(--small);
    overflow-wrap: anywhere;
  }
  span {
    white-space: nowrap;
  }
</style>
