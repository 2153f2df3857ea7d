/**
 * Completion | reference | reward; ¶ is a line break. `test/real/math-verify.test.ts` checks that math-verify gives
 * the same reward for {@link AGREED}, and the other one for {@link DIFFERENT}.
 */

const casesOf = (table: string) =>
  table
    .trim()
    .split('\n')
    .map((line) => line.replaceAll('¶', '\n').split(' | '))
    .map(([completion, answer, reward]) => [completion!, answer!, Number(reward)] as const);

export const AGREED = casesOf(String.raw`
He saves \boxed{42} euros in 6 weeks. | 42 | 1
He saves \boxed{42} euros in 6 weeks. | 6 | 0
The volume is $\boxed{27}$ m^3. | 27 | 1
\boxed{27 \text{ m}^3} | 27 | 1
\boxed{12\,\text{cm}} | 12 | 1
\boxed{5 \text{ apples}} | 5 | 1
\boxed{\$1,250.50} | 1250.5 | 1
\boxed{45^\circ} | 45 | 1
\boxed{45} | 45^{\circ} | 1
\boxed{\textbf{17}} | 17 | 1
\boxed{\frac{5}{8}} | 0.625 | 1
\boxed{\dfrac{10}{16}} | 5/8 | 1
\boxed{\frac58} | \frac{5}{8} | 1
\boxed{\frac{5}{8}} | 8 | 0
\boxed{-\frac{1}{4}} | -0.25 | 1
\boxed{\frac{-1}{4}} | 0.25 | 0
\boxed{\left(\frac{1}{4}\right)} | .25 | 1
\boxed{\frac{36}{2}} | 18 | 1
\boxed{\frac{1}{0}} | 0 | 0
\boxed{0.333333} | \frac{1}{3} | 1
\boxed{0.33} | \frac{1}{3} | 0
\boxed{3\frac{1}{4}} | 3.25 | 1
\boxed{3\frac{1}{4}} | 31/4 | 0
\boxed{3\frac{1}{4}} | 0.75 | 0
\boxed{-3\frac{1}{4}} | -3.25 | 1
\boxed{5\sqrt{3}} | 3 | 0
\boxed{5\sqrt{3}} | 5 | 0
\boxed{5\sqrt{3}} | \sqrt{75} | 1
\boxed{\sqrt{16}} | 4 | 1
\boxed{\sqrt[3]{27}} | 3 | 1
\boxed{\frac{1}{\sqrt2}} | \frac{\sqrt{2}}{2} | 1
\boxed{\sqrt{5}+1} | 1+\sqrt{5} | 1
\boxed{2\pi} | 2 | 0
\boxed{\frac{\pi}{2}} | \pi/2 | 1
\boxed{2^{10}} | 1024 | 1
\boxed{2^{10}} | 10 | 0
\boxed{1.5 \times 10^{3}} | 1500 | 1
\boxed{25\%} | 25 | 1
\boxed{25\%} | 0.25 | 1
\boxed{0.25} | 25\% | 1
\boxed{25\%} | 2.5 | 0
\boxed{1,234,567} | 1234567 | 1
\boxed{12{,}500} | 12500 | 1
\boxed{12,\!500} | 12,500 | 1
\boxed{12,500} | 500 | 0
\boxed{-7} | 7 | 0
\boxed{-7.0} | -7 | 1
\boxed{007} | 7 | 1
\boxed{x = 5} | 5 | 1
\boxed{2 + 3 = 5} | 5 | 1
\boxed{5x} | 5 | 0
\boxed{5i} | 5 | 0
\boxed{x > 5} | 5 | 0
\boxed{4, 5} | 5 | 0
\boxed{4 \text{ or } 5} | 5 | 0
\boxed{(4, 5)} | (4,5) | 1
\boxed{(5, 4)} | (4,5) | 0
\boxed{x + 1} | So $\boxed{x+1}$. | 1
\boxed{12345678901234567891} | 12345678901234567890 | 0
I get \boxed{3}. That was a slip, and the final answer is \boxed{4}. | 3 | 0
It is 14. | Twice 7 is $\boxed{14}$, as 2 shows. | 1
6 * 400 = 2400¶#### 2400 | 6 * 400 = 2400¶#### 2,400 | 1
#### -3 | -3 | 1
#### 1. Add¶We get 9.¶#### 2. Halve¶That makes 4.5 | 4.5 | 1
<think>Maybe 3.</think>¶It is 4. | 4 | 1
The final answer is 42 euros in 6 weeks. | 42 | 1
The answer is **42**. | 42 | 1
So it is $5\sqrt{3}$. | 3 | 0
So it is $5\sqrt{3}$. | \sqrt{75} | 1
So \( x = \frac{3}{4} \). | 0.75 | 1
It takes 3/4 of an hour. | 0.75 | 1
It costs $5 and then $7. | 7 | 1
That is 25% of them. | 0.25 | 1
The area is 24 cm^2. | 24 | 1
I do not know. | 0 | 0
#### 18 (dollars) | 18 | 1
\boxed{5 \text{ t-shirts}} | 5 | 1
\boxed{\approx 3.14} | 3.14 | 1
\boxed{x^{2}+1} | x^2+1 | 1
\boxed{2 dozen} | 2 | 0
\boxed{2 xy} | 2 | 0
<answer>Either 3 or 5</answer> | 5 | 0
`);

export const DIFFERENT = casesOf(String.raw`
\boxed{2 + 3} | 5 | 0
10/2 | 5 | 0
\boxed{1 + x} | x+1 | 0
\boxed{5!} | 120 | 0
\boxed{0.1234561} | 0.1234562 | 0
<think>Maybe \boxed{4} | 4 | 0
<think>Maybe \boxed{3}.</think>¶It is 4. | 4 | 1
#### 2,400¶¶Question: Ann has 5 | 2400 | 1
\boxed{3}, \boxed{4} | 4 | 1
\boxed{60 km/h} | 60 | 1
\boxed{3 1/4} | 13/4 | 1
I get \boxed{3}. That was a slip, and the final answer is \boxed{4}. | 4 | 1
<answer>12</answer> | 12 | 1
\boxed{18元} | 18 | 1
\boxed{\$18/hour} | 18 | 1
#### 18 dollars in 7 days | 18 | 1
The answer is 18 (3 x 6). | 18 | 1
**Answer: 18** (3 boxes of 6) | 18 | 1
It is 2.5 million. | 2500000 | 1
`);
