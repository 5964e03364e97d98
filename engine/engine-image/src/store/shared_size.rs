//! Computes how much of an image is shared with other images.

use std::collections::HashMap;

use super::{Image, Store, chain_ids};

impl Store {
    /// Returns, for each of `images`, the number of bytes that it shares with the other images in the list. A layer
    /// counts as shared only if the layers below it match too.
    pub fn shared_sizes(&self, images: &[&Image]) -> Vec<u64> {
        let mut users = HashMap::new();
        let chains: Vec<_> = images.iter().map(|image| chain_ids(&image.config.rootfs.diff_ids)).collect();
        for chain in chains.iter().flatten() {
            *users.entry(*chain).or_insert(0) += 1;
        }
        let shared = |(image, chains): (&&Image, &Vec<_>)| {
            let layers = image.config.rootfs.diff_ids.iter().zip(chains);
            let shared = layers.filter(|(_, chain)| users[*chain] > 1);
            shared.filter_map(|(layer, _)| self.layer(layer)).map(|layer| layer.size).sum()
        };
        images.iter().zip(&chains).map(shared).collect()
    }
}
