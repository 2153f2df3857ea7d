/** The setup's first text, on the page and in the terminal. */
export const INTRODUCTION =
  'Heliotrope trains AI models on this computer when your home has power to spare. The work comes from a community, such as a school or cooperative, or from one person’s training run. There is no central pool of work, so you need a link from one of them.';
