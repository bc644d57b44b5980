//! The pieces of a text in order, indexed by character position.
//!
//! An order-statistic tree (a treap: Seidel and Aragon, *Randomized search trees*, 1996). Each node counts the visible
//! characters in its subtree. Pieces keep their indexes, and are never removed.

use alloc::vec::Vec;
use core::ops::Range;

use bruit_base::rng::mix;

/// The index of a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Piece(u32);

const NONE: Piece = Piece(u32::MAX);

impl Piece {
    fn priority(self) -> u64 {
        mix(self.0.into())
    }

    fn some(self) -> Option<Piece> {
        (self != NONE).then_some(self)
    }
}

/// A contiguous run of one span's characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The index of the span.
    pub span: u32,
    /// The range of offsets within the span.
    pub from: u32,
    pub to: u32,
}

#[derive(Debug)]
struct Node {
    up: Piece,
    /// The left and right children.
    below: [Piece; 2],
    /// The number of visible characters in this piece.
    left: u32,
    /// The number of visible characters in this subtree.
    sum: usize,
    part: Part,
}

const BEFORE: usize = 0;
const AFTER: usize = 1;

#[derive(Debug)]
pub struct Sequence {
    nodes: Vec<Node>,
    top: Piece,
}

impl Sequence {
    /// `first` stays the first piece.
    pub fn new(first: Part) -> Sequence {
        let node = Node { up: NONE, below: [NONE; 2], left: 0, sum: 0, part: first };
        Sequence { nodes: Vec::from([node]), top: Piece(0) }
    }

    pub fn first(&self) -> Piece {
        Piece(0)
    }

    fn node(&self, piece: Piece) -> &Node {
        &self.nodes[piece.0 as usize]
    }

    fn node_mut(&mut self, piece: Piece) -> &mut Node {
        &mut self.nodes[piece.0 as usize]
    }

    fn sum(&self, piece: Piece) -> usize {
        piece.some().map_or(0, |piece| self.node(piece).sum)
    }

    /// The total number of visible characters.
    pub fn left_in_all(&self) -> usize {
        self.sum(self.top)
    }

    pub fn part(&self, piece: Piece) -> &Part {
        &self.node(piece).part
    }

    /// The number of visible characters in a piece.
    pub fn left(&self, piece: Piece) -> u32 {
        self.node(piece).left
    }

    /// Sets a piece's character range and visible count.
    pub fn set(&mut self, piece: Piece, chars: Range<u32>, left: u32) {
        let node = self.node_mut(piece);
        let before = core::mem::replace(&mut node.left, left);
        (node.part.from, node.part.to) = (chars.start, chars.end);
        if before != left {
            let mut at = piece;
            while at != NONE {
                let node = self.node_mut(at);
                node.sum = node.sum + left as usize - before as usize;
                at = node.up;
            }
        }
    }

    pub fn insert_before(&mut self, piece: Piece, part: Part, left: u32) -> Piece {
        self.insert(piece, BEFORE, part, left)
    }

    pub fn insert_after(&mut self, piece: Piece, part: Part, left: u32) -> Piece {
        self.insert(piece, AFTER, part, left)
    }

    fn insert(&mut self, beside: Piece, side: usize, part: Part, left: u32) -> Piece {
        let new = Piece(self.nodes.len() as u32);
        let (mut up, mut side) = (beside, side);
        if self.node(up).below[side] != NONE {
            up = self.end(self.node(up).below[side], 1 - side);
            side = 1 - side;
        }
        let chars = part.from..part.to;
        self.nodes.push(Node { up, below: [NONE; 2], left: 0, sum: 0, part });
        self.node_mut(up).below[side] = new;
        self.set(new, chars, left);
        while self.node(new).up.some().is_some_and(|up| up.priority() < new.priority()) {
            self.raise(new);
        }
        new
    }

    /// Rotates a piece above its parent.
    fn raise(&mut self, piece: Piece) {
        let up = self.node(piece).up;
        let (over, side) = (self.node(up).up, usize::from(self.node(up).below[AFTER] == piece));
        let between = self.node(piece).below[1 - side];
        match over.some() {
            Some(over) => {
                let side = usize::from(self.node(over).below[AFTER] == up);
                self.node_mut(over).below[side] = piece;
            }
            None => self.top = piece,
        }
        if let Some(between) = between.some() {
            self.node_mut(between).up = up;
        }
        self.node_mut(up).below[side] = between;
        self.node_mut(piece).below[1 - side] = up;
        (self.node_mut(up).up, self.node_mut(piece).up) = (piece, over);
        self.node_mut(piece).sum = self.node(up).sum;
        let [before, after] = self.node(up).below;
        self.node_mut(up).sum = self.sum(before) + self.sum(after) + self.node(up).left as usize;
    }

    /// The first or last piece of a subtree.
    fn end(&self, piece: Piece, side: usize) -> Piece {
        let mut piece = piece;
        while let Some(below) = self.node(piece).below[side].some() {
            piece = below;
        }
        piece
    }

    /// The next piece in the text.
    pub fn next(&self, piece: Piece) -> Option<Piece> {
        if let Some(below) = self.node(piece).below[AFTER].some() {
            return Some(self.end(below, BEFORE));
        }
        let mut piece = piece;
        while let Some(up) = self.node(piece).up.some() {
            if self.node(up).below[BEFORE] == piece {
                return Some(up);
            }
            piece = up;
        }
        None
    }

    /// The piece that contains the visible character at index `at`, and the character's index within it.
    pub fn find(&self, at: usize) -> Option<(Piece, u32)> {
        let (mut piece, mut at) = (self.top, at);
        while piece != NONE {
            let node = self.node(piece);
            let before = self.sum(node.below[BEFORE]);
            if at < before {
                piece = node.below[BEFORE];
            } else if at - before < node.left as usize {
                return Some((piece, (at - before) as u32));
            } else {
                at -= before + node.left as usize;
                piece = node.below[AFTER];
            }
        }
        None
    }

    /// The number of visible characters before a piece.
    pub fn before(&self, piece: Piece) -> usize {
        let mut sum = self.sum(self.node(piece).below[BEFORE]);
        let mut piece = piece;
        while let Some(up) = self.node(piece).up.some() {
            if self.node(up).below[AFTER] == piece {
                sum += self.sum(self.node(up).below[BEFORE]) + self.node(up).left as usize;
            }
            piece = up;
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bruit_base::rng::Rng;

    #[test]
    fn any_history_leaves_what_a_plain_list_would_have() {
        let (mut rng, mut plain) = (Rng::new(1), Vec::from([(Piece(0), 0u32)]));
        let mut sequence = Sequence::new(Part { span: 0, from: 0, to: 1 });
        for n in 1..2_000 {
            let (at, left) = (rng.index(plain.len()), rng.below(4) as u32);
            let part = Part { span: n, from: 0, to: left };
            if rng.chance(1, 2) {
                plain.insert(at + 1, (sequence.insert_after(plain[at].0, part, left), left));
            } else {
                plain.insert(at, (sequence.insert_before(plain[at].0, part, left), left));
            }
            let at = rng.index(plain.len());
            plain[at].1 = rng.below(4) as u32;
            sequence.set(plain[at].0, 0..plain[at].1, plain[at].1);
        }
        let mut before = 0;
        for (i, &(piece, left)) in plain.iter().enumerate() {
            assert_eq!((sequence.before(piece), sequence.left(piece)), (before, left));
            assert_eq!(sequence.next(piece), plain.get(i + 1).map(|&(next, _)| next));
            (0..left).for_each(|nth| assert_eq!(sequence.find(before + nth as usize), Some((piece, nth))));
            before += left as usize;
        }
        assert_eq!((sequence.left_in_all(), sequence.find(before)), (before, None));
    }
}
